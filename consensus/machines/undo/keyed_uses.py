"""Finds the expressions in a function's source that use only one item of a container.

In ``self.users[key]`` and ``self.users.get(key)``, the value of ``self.users`` is consumed
immediately, and no variable ever holds it. The machine can therefore hand out a stand-in.

The file may have been replaced since it was imported. So it is compiled again, and only functions
with exactly the running bytecode get an answer.
"""

from __future__ import annotations

import ast
import functools
import tokenize
from collections.abc import Iterator
from types import CodeType
from typing import Final

ITEM: Final = "[]"
"""The use ``value[key]``. As a source, it stands for a value that a stand-in has returned."""
TEST: Final = "?"
"""A use that obtains nothing from the value: its truth, or whether it has an item."""
LENGTH: Final = "len"

_ARGUMENTS: Final = {
    **dict.fromkeys(["get", "setdefault"], (1, 2)),
    **dict.fromkeys(["add", "append", "appendleft"], (1,)),
    "pop": (0, 1, 2),
    "popleft": (0,),
}

Use = tuple[str, str]
"""Where a value comes from (an attribute's name, or ``ITEM``), and how it is used."""


@functools.lru_cache(maxsize=1024)
def uses_in(code: CodeType, path: str) -> dict[int, Use]:
    """Return the use of the value that each instruction loads, by the instruction's offset."""
    codes, uses = _parse(path)
    if (compiled := codes.get(code)) is None:
        return {}
    ends = [(line, column) for _, line, _, column in compiled.co_positions()]
    has_own_len = "len" in (*code.co_varnames, *code.co_cellvars, *code.co_freevars)
    return {
        2 * number: uses[end]
        for number, end in enumerate(ends)
        if end in uses and not (has_own_len and uses[end][1] == LENGTH)
    }


@functools.lru_cache(maxsize=256)
def _parse(path: str) -> tuple[dict[CodeType, CodeType], dict[tuple[int | None, ...], Use]]:
    """Return a file's functions, and its uses by the position at which the used value ends."""
    try:
        with tokenize.open(path) as file:
            tree = ast.parse(file.read())
        codes = [compile(tree, path, "exec", dont_inherit=True)]
    except OSError, SyntaxError, ValueError, RecursionError, Warning:
        return {}, {}
    for code in codes:  # grows with the functions inside
        codes += [each for each in code.co_consts if type(each) is CodeType]
    uses: dict[tuple[int | None, ...], Use] = {}
    for node in ast.walk(tree):
        for value, use in _uses_by(node):
            if isinstance(value, ast.Attribute | ast.Subscript | ast.Call):
                source = value.attr if isinstance(value, ast.Attribute) else ITEM
                uses[value.end_lineno, value.end_col_offset] = source, use
    return {code: code for code in codes}, uses


def _uses_by(node: ast.AST) -> Iterator[tuple[ast.expr, str]]:
    match node:
        case ast.Subscript(value):
            yield value, ITEM
        case ast.Call(ast.Attribute(value, method), arguments, []):
            is_counted = not any(isinstance(each, ast.Starred) for each in arguments)
            if is_counted and len(arguments) in _ARGUMENTS.get(method, ()):
                yield value, f"{method}/{len(arguments)}"
        case ast.Call(ast.Name("len"), [value], []):
            yield value, LENGTH
        case ast.Compare(_, [ast.In() | ast.NotIn()], [value]):
            yield value, TEST
        case ast.UnaryOp(ast.Not(), test) | ast.If(test) | ast.IfExp(test) | ast.While(test):
            yield from _tested(test)
        case ast.Assert(test):
            yield from _tested(test)


def _tested(test: ast.expr) -> Iterator[tuple[ast.expr, str]]:
    if isinstance(test, ast.BoolOp):
        for value in test.values:
            yield from _tested(value)
    else:
        yield test, TEST
