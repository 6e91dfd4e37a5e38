"""Rules that only replay old logs, and must not be corrected; see ``consensus.legacy``."""

from __future__ import annotations

from typing import Final

from statemachines.sqlite import pragmas

_READABLE: Final = ("foreign_keys", "encoding", "page_size", "data_version")
_REPORTS: Final = (
    *("page_count", "freelist_count", "table_list"),
    *("compile_options", "function_list", "module_list"),
)


def pragma_refusal(name: str, value: str | None) -> str:
    """Return why a command could not use a pragma before ``SQL_LOGGED_PRAGMAS``, or ""."""
    if name in pragmas.SCHEMA_REPORTS or name in pragmas.STORED:
        return ""
    if name in _READABLE and not value:
        return ""
    refused = f"this use of PRAGMA {name} is not allowed in a command"
    if name in _REPORTS and not value:
        return f"{refused}: use it in a query"
    return f"{refused}: the members configure their files themselves, so remove the statement"
