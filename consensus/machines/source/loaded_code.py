"""A hash of everything that a machine's class can reach in the running process.

It decides whether an edited program may replay the log after a crash, so it must not miss an edit
that changes a result. The search in ``command_code`` cannot promise that. It reads the source, and
does not see what importing the source has done: a decorator's argument, a registry of handlers, a
dictionary that is filled in a loop, or the library function behind an alias.

This search follows the objects instead. It takes all members of each class, and the code, defaults,
closure and global variables of each function. Only queries and the variables of modules are left
out, unless the code names them or looks names up dynamically. A library's code counts by its name.

Each doubt makes the hashes differ, which only means that the member asks for its old program. So
the hash may depend on the version of Python, and on values that differ in each run.
"""

from __future__ import annotations

import copyreg
import dis
import functools
import hashlib
import sys
from collections.abc import Iterable, Iterator, Mapping
from types import CodeType, FunctionType, MappingProxyType, ModuleType
from typing import Any, Final

from consensus.codec.kinds.modules import has_stable_commands, package_of
from consensus.machines.overrides import is_method
from consensus.machines.signatures.signatures import MethodTable
from consensus.machines.source.code import is_shipped_code, names_in
from consensus.runtime.imports import resolve_lazy

_OBJECTS_MAX: Final = 100_000
"""Hashing more, such as a large global table, would delay each startup."""
_BYTES_PER_OBJECT: Final = 100
_SCALARS: Final = frozenset({type(None), bool, int, float, complex, str, bytes})
_FINDS_GLOBALS: Final = frozenset({"globals", "eval", "exec", "modules", "import_module"})
_FINDS_ATTRIBUTES: Final = _FINDS_GLOBALS.union(
    ["getattr", "vars", "attrgetter", "methodcaller", "getmembers", "__dict__", "__getattribute__"]
)
_BOOKKEEPING: Final = "_raftyard_methods", "_raftyard_overrides", "_abc_impl", "__annotate"


@functools.lru_cache(maxsize=256)
def loaded_code_digest(table: MethodTable) -> str:
    """Return the hash for a machine and its stored classes, or "" if a part cannot be hashed."""
    try:
        return _LoadedCode(table).digest()
    except Exception:  # such as a connection or a lock, which has no value
        return ""


class _LoadedCode:
    def __init__(self, table: MethodTable) -> None:
        self._table = table
        self._queries = {method.name for method in table if method.mark.kind == "query"}
        self._hash = hashlib.sha256()
        self._count = 0
        self._seen: dict[int, tuple[int, Any]] = {}
        """The number of each object by its ``id``. Keeping the object keeps that ``id`` unique."""
        self._names: set[str] = set()
        """The names in the code that has been reached."""
        self._unnamed: list[tuple[str, Any]] = []
        """The queries and variables that count only if that code can get them."""

    def digest(self) -> str:
        self._add([self._table.machine, sorted(self._table.codec.classes.by_name().items())])
        while reached := [item for item in self._unnamed if self._can_get(item[0])]:
            self._unnamed = [item for item in self._unnamed if not self._can_get(item[0])]
            self._add(reached)
        return self._hash.hexdigest()

    def _can_get(self, name: str) -> bool:
        return name in self._names or not self._names.isdisjoint(_FINDS_ATTRIBUTES)

    def _add(self, value: Any) -> None:
        self._count += 1 + (len(value) // _BYTES_PER_OBJECT if type(value) in (str, bytes) else 0)
        if self._count > _OBJECTS_MAX:
            raise OverflowError("the program has too many objects")
        value = resolve_lazy(value)
        if type(value) in _SCALARS:
            self._hash.update(f"{value!a},".encode())
        elif id(value) in self._seen:
            self._hash.update(b"#%d," % self._seen[id(value)][0])
        else:
            if type(value) is not tuple:  # the compiler merges equal ones across a module
                self._seen[id(value)] = len(self._seen), value
            self._hash.update(f"{type(value).__name__}(".encode())
            for part in self._parts(value):
                self._add(part)
            self._hash.update(b")")

    def _parts(self, value: Any) -> Iterable[Any]:
        kind = type(value)
        if kind in (list, tuple):
            return list(value)
        if kind in (dict, MappingProxyType):
            return list(value.items())
        if kind in (set, frozenset):
            return sorted(value, key=ascii)
        if kind is CodeType:
            steps = [(each.opname, each.argval) for each in dis.get_instructions(value)]
            return value.co_varnames, value.co_argcount, value.co_exceptiontable, steps
        if kind is FunctionType:
            return self._function_parts(value)
        if issubclass(kind, type):
            return self._class_parts(value)
        if issubclass(kind, ModuleType):
            if self._is_own(vars(value)):
                self._unnamed += _variables(vars(value))
            return [value.__name__]
        return _object_parts(value)

    def _is_own(self, module: Mapping[str, Any]) -> bool:
        is_stable = has_stable_commands(module.get("__name__"))
        return not is_stable and is_shipped_code(module, self._table.machine)

    def _function_parts(self, function: FunctionType) -> Iterator[Any]:
        module = function.__globals__
        yield vars(function)
        if package_of(module.get("__name__")) != "consensus":
            yield [cell.cell_contents for cell in function.__closure__ or ()]
        if not self._is_own(module):
            yield module.get("__name__"), function.__qualname__
            return
        yield function.__code__, function.__defaults__, function.__kwdefaults__
        used = names_in(function.__code__)
        names = {name for _, name, _ in used}
        self._names |= names
        loaded = {name for operation, name, _ in used if operation in ("LOAD_GLOBAL", "LOAD_NAME")}
        finds_any = not names.isdisjoint(_FINDS_GLOBALS)
        yield [item for item in _variables(module) if finds_any or item[0] in loaded]
        if any(operation == "IMPORT_NAME" for operation, _, _ in used):
            yield self._own_modules({name.rpartition(".")[2] for name in names})

    def _own_modules(self, last_names: set[str]) -> list[ModuleType]:
        """Return the loaded modules that an import inside a function may refer to."""
        modules = sorted(sys.modules.copy().items())
        named = [module for name, module in modules if name.rpartition(".")[2] in last_names]
        return [module for module in named if self._is_own(vars(module))]

    def _class_parts(self, kind: type) -> Iterator[Any]:
        yield kind.__qualname__
        if not self._is_own(getattr(sys.modules.get(kind.__module__), "__dict__", {})):
            yield kind.__module__
            return
        yield type(kind), kind.__bases__
        for name, member in sorted(vars(kind).items()):
            if name in self._queries and kind in self._table.machine.__mro__:
                self._unnamed.append((name, member))
            elif not name.startswith(_BOOKKEEPING) and (is_method(member) or name[:2] != "__"):
                yield name, member


def _variables(module: Mapping[str, Any]) -> list[tuple[str, Any]]:
    return sorted(item for item in module.items() if not item[0].endswith("__"))


def _object_parts(value: Any) -> Iterable[Any]:
    """Return the functions of a descriptor or a cache, or else what ``pickle`` would store."""
    kind = type(value)
    if kind is property:
        return value.fget, value.fset, value.fdel
    if kind is functools.cached_property:
        return [value.func]
    if kind in (classmethod, staticmethod):
        return [value.__func__]
    reduce = copyreg.dispatch_table.get(kind)
    reduced = reduce(value) if reduce else value.__reduce_ex__(4)
    if isinstance(reduced, str):  # the name of a global object
        wrapped = getattr(value, "__wrapped__", None)
        return [wrapped] if wrapped else [reduced, getattr(value, "__module__", "")]
    return [list(part) if isinstance(part, Iterator) else part for part in reduced]
