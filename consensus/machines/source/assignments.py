"""Finds the source of a program's constants.

The source is the same on all members. The value need not be, as that of a setting or a cache.
"""

from __future__ import annotations

import ast
import contextlib
import functools
import importlib.util
import inspect
import sys
from collections import defaultdict
from collections.abc import Iterator
from types import ModuleType
from typing import Final

_CHARACTERS_MAX: Final = 200_000
"""Parsing a longer module, such as a generated one, would delay each start."""


class Assignments:
    """The assignments and imports of one module, outside its functions."""

    def __init__(self, module: ModuleType) -> None:
        self._module = module
        self.values: defaultdict[str, list[ast.expr]] = defaultdict(list)
        """The assigned expressions by qualified names, such as ``LIMIT`` and ``Shop.LIMIT``."""
        self._imports: list[ast.ImportFrom] = []
        with contextlib.suppress(OSError, TypeError, SyntaxError):  # it has no source
            source = inspect.getsource(module)
            if len(source) <= _CHARACTERS_MAX:
                self._collect(ast.parse(source), "")

    def _collect(self, parent: ast.AST, prefix: str) -> None:
        for node in ast.iter_child_nodes(parent):
            if isinstance(node, ast.ClassDef):
                self._collect(node, f"{prefix}{node.name}.")
            elif isinstance(node, ast.ImportFrom):
                self._imports.append(node)
            elif isinstance(node, ast.Assign | ast.AnnAssign | ast.AugAssign) and node.value:
                for target in node.targets if isinstance(node, ast.Assign) else [node.target]:
                    for part in ast.walk(target):
                        if isinstance(part, ast.Name):
                            self.values[prefix + part.id].append(node.value)
            elif not isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.expr):
                self._collect(node, prefix)

    def origins(self, name: str) -> Iterator[tuple[ModuleType, str]]:
        """Yield each module from which a name is imported, and the name in that module."""
        for statement in self._imports:
            for alias in statement.names:
                if (alias.asname or alias.name) in (name, "*"):
                    relative = "." * statement.level + (statement.module or "")
                    with contextlib.suppress(ImportError, KeyError):  # the import has not run
                        absolute = importlib.util.resolve_name(relative, self._module.__package__)
                        yield sys.modules[absolute], name if alias.name == "*" else alias.name


@functools.lru_cache(maxsize=64)
def assignments_of(module: ModuleType) -> Assignments:
    """Return the assignments of a module."""
    return Assignments(module)
