"""The code of a machine: which functions belong to it, and whether they have changed."""

from __future__ import annotations

import ast
import contextlib
import functools
import hashlib
import inspect
import sys
import sysconfig
from collections.abc import Iterable, Iterator, Mapping
from types import CodeType, FunctionType, ModuleType
from typing import Any

from consensus.machines.codec.classes import own_bases


def _package(module: str | None) -> str:
    return (module or "").partition(".")[0]


@functools.cache
def _library_paths() -> tuple[str, ...]:
    return (sysconfig.get_path("stdlib"), sysconfig.get_path("platstdlib"))


def is_own_code(module: Mapping[str, Any], machine: type) -> bool:
    """Return whether a module, given by its globals, is of the program and not of a library."""
    package = _package(module.get("__name__"))
    if any(package == _package(kind.__module__) for kind in own_bases(machine)):
        return True
    path = module.get("__file__")
    if not path or package == "consensus":
        return False
    return not (path.startswith(_library_paths()) or "-packages/" in path)


def own_functions(machine: type, names: Iterable[str] | None = None) -> list[FunctionType]:
    """Return some or all methods of a machine, and the program's functions that they name."""
    classes = own_bases(machine)

    def attributes(wanted: Iterable[str]) -> list[Any]:
        return [vars(kind)[name] for name in wanted for kind in classes if name in vars(kind)]

    pending = attributes(names or [name for kind in classes for name in vars(kind)])
    found: dict[FunctionType, None] = {}
    for value in pending:  # grows with the functions that are found
        if type(value) is property:
            pending += [value.fget, value.fset]
        elif type(value) in (FunctionType, staticmethod, classmethod):
            function = inspect.unwrap(value)
            is_new = type(function) is FunctionType and function not in found
            if is_new and is_own_code(function.__globals__, machine):
                found[function] = None
                pending += [*attributes(_names(function.__code__)), *referenced_values(function)]
    return list(found)


def referenced_values(function: FunctionType) -> Iterator[Any]:
    """Yield the global and enclosing variables that a function names, also as ``module.name``."""
    names = _names(function.__code__)
    for cell in function.__closure__ or ():
        with contextlib.suppress(ValueError):  # not assigned yet
            yield cell.cell_contents
    for value in map(function.__globals__.get, names):
        yield value
        if type(value) is ModuleType:
            yield from map(vars(value).get, names)


def _names(code: CodeType) -> list[str]:
    inner = [each for each in code.co_consts if isinstance(each, CodeType)]
    return [*code.co_names, *(name for each in inner for name in _names(each))]


def fingerprint(machine: type, method: str) -> str:
    """Return a hash of a method and of the functions that it names; see ``has_changed``.

    Comments, layout, docstrings, annotations and the names of parameters do not count. Neither does
    the code of ``statemachines``, whose commands keep their meaning in all releases.
    """
    functions = own_functions(machine, [method])
    codes = [each.__code__ for each in functions if _package(each.__module__) != "statemachines"]
    try:
        kind, texts = "source", sorted(map(_source_text, codes))
    except (OSError, SyntaxError):
        kind, texts = sys.implementation.cache_tag, sorted(map(_bytecode_text, codes))
    return f"{kind}:{hashlib.sha256(ascii(texts).encode()).hexdigest()[:16]}"


def has_changed(one: str, other: str) -> bool:
    """Return whether two fingerprints can be compared, and differ."""
    return one != other and one.partition(":")[0] == other.partition(":")[0]


@functools.lru_cache(maxsize=4096)
def _source_text(code: CodeType) -> str:
    """Return a function's syntax tree. ``ast.dump`` differs between versions of Python."""
    source = inspect.getsource(code)
    tree = ast.parse(f"if 1:\n{source}" if source[0].isspace() else source)
    definition = next((each for each in ast.walk(tree) if isinstance(each, ast.FunctionDef)), tree)
    body = definition.body[ast.get_docstring(definition) is not None :]
    parameters = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]

    def reduced(node: Any) -> Any:
        if isinstance(node, list):
            return [reduced(each) for each in node]
        if isinstance(node, ast.Name) and node.id in parameters:
            return parameters.index(node.id)
        if isinstance(node, ast.JoinedStr):  # some versions add empty parts
            return reduced([each for each in node.values if getattr(each, "value", 0) != ""])
        if not isinstance(node, ast.AST):
            return node
        fields = [each for each in ast.iter_fields(node) if each[1] not in (None, [])]
        return type(node).__name__, [(k, reduced(v)) for k, v in fields if k != "annotation"]

    return ascii(reduced(body))


def _bytecode_text(value: Any) -> str:
    if isinstance(value, CodeType):
        return ascii([value.co_code, value.co_names, *map(_bytecode_text, value.co_consts)])
    return ascii(sorted(map(ascii, value)) if isinstance(value, frozenset) else value)
