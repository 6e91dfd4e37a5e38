"""The subcommands of a program, of which a start imports only the one that runs."""

from __future__ import annotations

from collections import UserDict
from pkgutil import resolve_name
from typing import Any

from consensus.runtime.imports import permanent_objects


class LazyCommands(UserDict[str, Any]):
    """The ``commands`` of a ``click.Group``. A value "module:name" is imported when it is read."""

    def __getitem__(self, name: str) -> Any:
        if isinstance(self.data[name], str):
            with permanent_objects():
                self.data[name] = resolve_name(self.data[name])
        return self.data[name]
