"""Hashes of a method's code, which show whether two programs run the same."""

from __future__ import annotations

import ast
import functools
import hashlib
import inspect
import sys
from collections.abc import Mapping, Sequence
from types import CodeType
from typing import Any

from consensus.codec.kinds.modules import has_stable_commands
from consensus.machines.source.code import own_functions


def fingerprint(machine: type, method: str) -> str:
    """Return a hash of a method and of the functions that it names; see ``has_changed``.

    Comments, layout, docstrings, annotations and the names of parameters do not count. Neither does
    code with ``has_stable_commands``.
    """
    functions = own_functions(machine, [method])
    codes = [each.__code__ for each in functions if not has_stable_commands(each.__module__)]
    try:
        kind, texts = "source", sorted(map(_source_text, codes))
    except OSError, SyntaxError:
        kind, texts = sys.implementation.cache_tag, sorted(map(_bytecode_text, codes))
    return f"{kind}:{hashlib.sha256(ascii(texts).encode()).hexdigest()[:16]}"


def has_changed(one: str, other: str) -> bool:
    """Return whether two fingerprints can be compared, and differ."""
    return one != other and one.partition(":")[0] == other.partition(":")[0]


def definition_of(code: CodeType) -> ast.FunctionDef | ast.Module:
    """Return a function's syntax tree; raise ``OSError`` or ``SyntaxError`` without its source."""
    # Functions that differ only in their defaults or annotations have equal code objects.
    return _parse(code, id(code))


@functools.lru_cache(maxsize=256)
def _parse(code: CodeType, identity: int) -> ast.FunctionDef | ast.Module:
    source = inspect.getsource(code)
    tree = ast.parse(f"if 1:\n{source}" if source[0].isspace() else source)
    return next((node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)), tree)


def body_of(definition: ast.FunctionDef | ast.Module) -> list[ast.stmt]:
    """Return the statements of a function without its docstring."""
    return definition.body[ast.get_docstring(definition) is not None :]


@functools.lru_cache(maxsize=4096)
def _source_text(code: CodeType) -> str:
    parameters = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
    return tree_text(body_of(definition_of(code)), parameters)


def tree_text(
    tree: Any, parameters: Sequence[str] = (), names: Mapping[str, str] | None = None
) -> str:
    """Return a syntax tree as text. ``ast.dump`` differs between versions of Python.

    Args:
        tree: a node or a list of nodes.
        parameters: variables that are replaced with their positions.
        names: replacements for the names of variables, attributes and arguments.
    """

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
        if names:
            fields = [(k, names.get(v, v) if k in ("id", "attr", "arg") else v) for k, v in fields]
        return type(node).__name__, [(k, reduced(v)) for k, v in fields if k != "annotation"]

    return ascii(reduced(tree))


def _bytecode_text(value: Any) -> str:
    if isinstance(value, CodeType):
        return ascii([value.co_code, value.co_names, *map(_bytecode_text, value.co_consts)])
    return ascii(sorted(map(ascii, value)) if isinstance(value, frozenset) else value)
