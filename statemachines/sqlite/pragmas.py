"""The class of each pragma, which decides how members and the driver treat it."""

from __future__ import annotations

import re
from collections.abc import Mapping
from itertools import islice
from typing import Final

from statemachines.sqlite.syntax import unquoted, words_of

SCHEMA_REPORTS: Final = frozenset(
    {
        *("table_info", "table_xinfo", "index_list", "index_info", "index_xinfo"),
        *("foreign_key_list", "foreign_key_check", "integrity_check", "quick_check"),
    }
)
"""Reports that are the same on all members. Their argument names what they describe."""

MEMBER_REPORTS: Final = frozenset(
    {
        *("collation_list", "compile_options", "data_version", "database_list", "freelist_count"),
        *("function_list", "module_list", "page_count", "pragma_list", "schema_version"),
        *("table_list", "lock_status", "stats"),
    }
)
"""Reports that can differ between members."""

MAINTENANCE: Final = frozenset(
    {"incremental_vacuum", "optimize", "shrink_memory", "wal_checkpoint"}
)
"""Work on files and caches. It is accepted and never executed."""

ECHOED_TUNING: Final = frozenset(
    {
        *("analysis_limit", "busy_timeout", "hard_heap_limit", "journal_mode", "locking_mode"),
        *("journal_size_limit", "max_page_count", "mmap_size", "secure_delete"),
        *("soft_heap_limit", "threads", "wal_autocheckpoint"),
    }
)
"""The part of ``TUNING`` for which SQLite answers an assignment with the value in effect."""

TUNING: Final = ECHOED_TUNING | {
    *("auto_vacuum", "cache_size", "cache_spill", "cell_size_check", "checkpoint_fullfsync"),
    *("data_store_directory", "default_cache_size", "encoding", "fullfsync", "lock_proxy_file"),
    *("page_size", "read_uncommitted", "synchronous", "temp_store", "temp_store_directory"),
    "trusted_schema",
}
"""Options for speed, waiting and files. An assignment is never executed. It is accepted, unless
``tuning_refusal`` finds that it would have changed results."""

SETTINGS: Final[Mapping[str, bool]] = {
    "automatic_index": True,
    "case_sensitive_like": False,
    "ignore_check_constraints": False,
    "legacy_alter_table": False,
    "recursive_triggers": False,
    "reverse_unordered_selects": False,
}
"""Settings that change the meaning of statements, with their defaults. A connection of the driver
sends those that it has changed with each statement; see ``with_settings``."""

DRIVER_SETTINGS: Final = frozenset({"foreign_keys", "query_only"})
"""The driver sends the first with each transaction, and enforces the second itself."""

STORED: Final = frozenset({"user_version", "application_id", "defer_foreign_keys"})
"""These belong to the database or to the transaction, so an assignment is a write."""

FIXED: Final[Mapping[str, bool]] = {
    "count_changes": False,
    "empty_result_callbacks": False,
    "full_column_names": False,
    "short_column_names": True,
    "writable_schema": False,
}
"""Another value would endanger the replicas, or change the results that the package reads."""

KNOWN: Final = frozenset().union(
    SCHEMA_REPORTS, MEMBER_REPORTS, MAINTENANCE, TUNING, SETTINGS, DRIVER_SETTINGS, STORED, FIXED
)

_SETTING: Final = re.compile(rf"PRAGMA ({'|'.join(SETTINGS)})=([01]);")
_WORDS_MAX: Final = 12
_PRAGMA: Final = re.compile(
    r"pragma(?:\0[\"'`\[]?(?:main|temp)[\"'`\]]?\0\.)?\0(?P<name>[^\0;]+)"
    r"(?:\0(?:=|(?P<opened>\())(?:\0(?P<sign>[-+]))?\0(?P<value>[^\0;]+)"
    r"(?:(?<=[0-9])\0\.(?:\0[0-9]+)?)?(?(opened)\0\)))?"
)
"""The words of a statement, joined by null characters. SQLite ignores a number's fraction."""
_PAGES_MAX: Final = 1_073_741_823
"""The lowest default of ``max_page_count`` in any version of SQLite."""


def parse_pragma(sql: str) -> tuple[str, str | None]:
    """Return the name and the value of a pragma in lower case; the name is "" for other SQL.

    Logged migrations depend on the result, so it must not change.
    """
    if "pragma" not in sql.lower():
        return "", None
    words = list(islice(words_of(sql), _WORDS_MAX))
    match = _PRAGMA.fullmatch("\0".join(words).strip("\0;"))
    if match is None or len(words) == _WORDS_MAX:
        return "", None
    value = match["value"] and (match["sign"] or "") + unquoted(match["value"])
    return unquoted(match["name"]), value


def is_on(value: str) -> bool:
    """Return how SQLite reads the value of a boolean pragma."""
    if digits := re.match(r"\+?([0-9]{1,9})", value):
        return int(digits[1]) != 0
    return value.lower() in ("on", "true", "yes")


def has_no_effect(name: str, value: str | None) -> bool:
    """Return whether a statement is accepted without being executed."""
    if name in MAINTENANCE:
        return True
    if value is None:
        return False
    present = FIXED.get(name, SETTINGS.get(name))
    return name in TUNING or is_on(value) is present


def tuning_refusal(name: str, value: str, encoding: str) -> str:
    """Return why an assignment cannot be ignored in a database with this encoding, or "".

    The encoding decides how text sorts, and what it is as a BLOB. A program that limits the number
    of pages relies on the error when the database is full.
    """
    if name == "encoding" and _encoding_name(value) != _encoding_name(encoding):
        return (
            f"changing PRAGMA encoding is not allowed: this database uses {encoding}. Remove the "
            "statement, or import an SQLite file that has the encoding which you need"
        )
    if name == "max_page_count" and value.isdecimal() and 0 < float(value) < _PAGES_MAX:
        return (
            "PRAGMA max_page_count is not allowed: the members' files have different sizes, so "
            "they cannot enforce it. Remove the statement"
        )
    return ""


def _encoding_name(value: str) -> str:
    name = value.lower().replace("-", "")
    return "utf16le" if name == "utf16" else name


def with_settings(settings: Mapping[str, bool], sql: str) -> str:
    """Return a statement behind the settings that apply to it.

    They are part of the text, so they are logged, repeated and verified with the statement. A
    member that does not know this form refuses the first pragma, and so cannot ignore a setting.
    """
    return "".join(f"PRAGMA {name}={value:d};" for name, value in settings.items()) + sql


def split_settings(text: str) -> tuple[dict[str, bool], str]:
    """Return the arguments of ``with_settings``."""
    settings, start = {}, 0
    while (match := _SETTING.match(text, start)) and match.end() < len(text):
        settings[match[1]], start = match[2] == "1", match.end()
    return settings, text[start:]
