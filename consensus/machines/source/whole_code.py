"""Extends the search of ``command_code`` to decorators, a whole distribution, and inner imports."""

from __future__ import annotations

import ast
import contextlib
import functools
import importlib
import importlib.util
import sys
from collections.abc import Mapping, Set
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any, Final

from consensus.codec.kinds.classes import own_bases
from consensus.codec.kinds.modules import has_stable_commands, package_of
from consensus.machines.signatures.signatures import MethodTable
from consensus.machines.source.code import is_shipped_code
from consensus.machines.source.command_code import CommandCode, last_name, without_cache
from consensus.machines.source.fingerprints import definition_of
from consensus.machines.source.sources import locate
from consensus.runtime.imports import resolve_lazy

_LOGGING_PACKAGES: Final = frozenset({"logging", "structlog", "loguru"})


class WholeCode(CommandCode):
    """Also follows decorators, and the modules that pip has installed together with the machine.

    Attributes:
        emitted: the names in the arguments of ``emit``.
    """

    def __init__(self, table: MethodTable) -> None:
        self.emitted: set[str] = set()
        super().__init__(table)

    def _is_own(self, module: Mapping[str, Any]) -> bool:
        if super()._is_own(module):
            return True
        if package_of(module.get("__name__")) == "consensus":
            return False
        homes = [base.__module__ for base in own_bases(self._machine)]
        return any(module.get("__file__") in _installed_with(home) for home in homes)

    def _functions_of(self, member: Any) -> list[FunctionType]:
        """Return a function with its wrappers, and the functions that these enclose."""
        found: list[FunctionType] = []
        pending = [member.fget, member.fset] if type(member) is property else [member]
        for value in map(without_cache, pending):  # grows with the inner functions
            if type(value) in (classmethod, staticmethod):
                pending.append(value.__func__)
            elif type(value) is FunctionType and value not in found:
                found.append(value)
                pending.append(vars(value).get("__wrapped__"))
                for cell in value.__closure__ or ():
                    with contextlib.suppress(ValueError):  # not assigned yet
                        pending += [cell.cell_contents] * (type(cell.cell_contents) is FunctionType)
                self._follow_decorators(value)
        return found

    def _follow_decorators(self, function: FunctionType) -> None:
        """Follow their names. Their text is not hashed, as it declares the renames of commands."""
        module = self._own_module(function.__globals__.get("__name__"))
        if module and self._is_new("decorators", function):
            with contextlib.suppress(OSError, SyntaxError):  # it has no source
                decorators = getattr(definition_of(function.__code__), "decorator_list", [])
                self._pending.append((decorators, module, frozenset()))

    def _follow(self, trees: list[Any], module: ModuleType, variables: Set[str]) -> None:
        super()._follow(trees, module, variables)
        for node in _nodes_in(trees):
            if isinstance(node, ast.Call) and last_name(node.func) == "emit":
                self.emitted.update(map(last_name, _nodes_in([*node.args, *node.keywords])))


class _EffectiveCode(WholeCode):
    """Finds the modules of the default label. Its hashes are never stored.

    It skips loggers, and exception classes without code. Where it cannot tell which name a command
    looks up, it takes the whole module, or all helpers of the machine.
    """

    def _is_own(self, module: Mapping[str, Any]) -> bool:
        """Also find the distribution of a machine that ``python -m`` runs as ``__main__``."""
        return super()._is_own(module) or is_shipped_code(module, self._machine)

    def _follow(self, trees: list[Any], module: ModuleType, variables: Set[str]) -> None:
        super()._follow(trees, module, variables)
        for node in _nodes_in(trees):
            match node:
                case ast.Call(ast.Name("getattr"), [ast.Name("self"), name, *_]):
                    is_known = isinstance(name, ast.Constant)
                    self.names |= {ast.literal_eval(name)} if is_known else self._helpers()
                case ast.Import(aliases):
                    for alias in aliases:
                        self._add_unimported(alias.name, module)
                case ast.ImportFrom():
                    origin = _origin_of(node)
                    self._add_unimported(origin, module)
                    for alias in node.names:
                        self._add_unimported(origin + "." * bool(node.module) + alias.name, module)

    def _helpers(self) -> set[str]:
        names = {name for base in own_bases(self._machine) for name in vars(base)}
        queries = {method.name for method in self._table if method.mark.kind == "query"}
        return {name for name in names - queries if not name.startswith("__")}

    def _add_unimported(self, name: str, home: ModuleType) -> None:
        """Add a stand-in for a module that a function imports, whether or not that has happened."""
        with contextlib.suppress(ImportError):  # also for a name that is no module
            module = ModuleType(importlib.util.resolve_name(name, home.__package__))
            module.__file__, _ = locate(module.__name__)
            is_own = self._is_own(vars(module)) and not has_stable_commands(module.__name__)
            if module.__file__ and is_own:
                self.modules.add(module)

    def _add_global(self, module: ModuleType, name: str) -> None:
        value = resolve_lazy(vars(module)[name])
        if type(value) is ModuleType and name in self.operands and self._own_module(value.__name__):
            self.modules.add(value)  # as in ``getattr(rates, name)``
        if package_of(type(value).__module__) not in _LOGGING_PACKAGES:
            super()._add_global(module, name)

    def _add_special_methods(self, kind: type) -> None:
        for base in own_bases(kind):
            has_code = any(map(self._functions_of, vars(base).values()))
            if issubclass(base, BaseException) and not has_code:
                self._visited.add(("special", base))
        super()._add_special_methods(kind)


class _ImportingCode(_EffectiveCode):
    """Also runs the imports inside functions, as far as they name modules of the program."""

    def _follow(self, trees: list[Any], module: ModuleType, variables: Set[str]) -> None:
        super()._follow(trees, module, variables)
        nodes = _nodes_in(trees)
        attributes = {node.attr for node in nodes if isinstance(node, ast.Attribute)}
        for node in nodes:
            if isinstance(node, ast.Import | ast.ImportFrom):
                for alias in node.names:
                    with contextlib.suppress(Exception, SystemExit):  # the command would fail too
                        self._follow_import(node, alias.name, module, attributes)

    def _follow_import(self, node: Any, name: str, home: ModuleType, attributes: set[str]) -> None:
        origin = name
        if isinstance(node, ast.ImportFrom):
            origin = importlib.util.resolve_name(_origin_of(node), home.__package__)
        if not self._may_be_own(package_of(origin)):
            return
        module = importlib.import_module(origin)
        if isinstance(node, ast.ImportFrom):
            if not hasattr(module, name):
                importlib.import_module(f"{origin}.{name}")
            self._add_imported(module, {name}, attributes)
        else:
            self._add_imported(module, attributes, attributes)

    def _may_be_own(self, package: str) -> bool:
        """Decide without an import. A namespace package has no file, so its modules decide."""
        spec = importlib.util.find_spec(package)
        if spec is None or not spec.has_location:
            return bool(spec and spec.submodule_search_locations)
        return self._is_own({"__name__": package, "__file__": spec.origin})

    def _add_imported(self, module: ModuleType, names: set[str], attributes: set[str]) -> None:
        for name in names.intersection(vars(module)):
            value = vars(module)[name]
            if type(value) is not ModuleType:
                self._add_global(module, name)
            elif self._is_new("imported", value, frozenset(attributes)):
                self._add_imported(value, attributes, attributes)


@functools.lru_cache(maxsize=256)
def whole_code_of(table: MethodTable) -> WholeCode:
    """Return the code of a machine's commands. It is the same in all processes of a program."""
    return WholeCode(table)


def used_modules(table: MethodTable, *, may_import: bool) -> set[ModuleType]:
    """Return the program's modules on which the effects of commands depend.

    ``may_import`` also follows the imports inside functions, which no member may run.
    """
    return (_ImportingCode if may_import else _EffectiveCode)(table).modules


def _origin_of(node: ast.ImportFrom) -> str:
    return "." * node.level + (node.module or "")


def _nodes_in(trees: list[Any]) -> list[ast.AST]:
    return [node for tree in trees for node in ast.walk(tree)]


@functools.cache
def _installed_with(name: str) -> frozenset[str]:
    """Return the paths of the files of a module's distribution; none if pip has not copied it."""
    path = getattr(sys.modules.get(name), "__file__", None) or ""
    if "-packages/" not in path or has_stable_commands(name):
        return frozenset()
    from importlib import metadata  # it would delay the start of every other program

    site = Path(path).parents[name.count(".") + (Path(path).stem == "__init__")]
    own = Path(path).relative_to(site).as_posix()
    for distribution in metadata.distributions(path=[str(site)]):
        # ``Distribution.files`` takes seconds for a large environment.
        record = distribution.read_text("RECORD") or ""
        if f"\n{own}," in f"\n{record}":
            return frozenset(f"{site}/{line.partition(',')[0]}" for line in record.splitlines())
    return frozenset()
