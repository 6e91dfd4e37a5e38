"""Finds the changes that a query makes to a row of a ``Table``, and then throws away.

A query gets a fresh copy of a row on each access. So if it blanks a password in a loop over a view,
and then returns that view, the caller still gets the password. A unit test does not show that,
because a table outside a member keeps its rows open.

Changing a copy is the right way to hide a field, provided that the query uses this copy. Therefore
only two forms count, in which it certainly does not: a change of a row that no variable holds, and
a loop that does nothing but change its row. A page keeps its rows, so it is not followed.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator
from typing import Final

from consensus.machines.rules.changes import changes_in, loop_of, only_source
from consensus.machines.rules.functions import Function

_LOOKUPS: Final = frozenset({"where", "order_by", "values", "items"})


def discarded_changes(function: Function, machine: str) -> Iterator[tuple[ast.expr, str]]:
    """Yield each change that would be lost if an attribute were a table, with that attribute.

    ``machine`` is the name of the parameter that is the machine.
    """
    changes = [(each.node, _steps(each.target)) for each in changes_in(function)]
    for node, steps in changes:
        if isinstance(node, ast.Call) and not isinstance(function.parents[node], ast.Expr):
            continue  # the query uses what ``pop`` has taken from the copy
        sources = [each.value for each in steps if isinstance(each, ast.Subscript)]
        if isinstance(row := steps[-1], ast.Name) and (loop := loop_of(function, row)):
            of_row = [it for it, way in changes if getattr(way[-1], "id", "") == row.id]
            uses = (it for it in function.nodes if isinstance(it, ast.Name) and it.id == row.id)
            is_kept = any(_is_outside_loops(function, it) for it in uses)
            if _only_changes(loop.body, of_row) and not is_kept:
                sources.append(loop.iter)
        for source in sources:
            if name := _attribute_behind(function, source, machine):
                yield node, name


def _steps(node: ast.expr) -> list[ast.expr]:
    """Return ``a.b[c]``, ``a.b`` and ``a`` for the first of these expressions."""
    is_inside = isinstance(node, ast.Attribute | ast.Subscript)
    return [node, *_steps(node.value)] if is_inside else [node]  # type: ignore[attr-defined]


def _is_outside_loops(function: Function, name: ast.Name) -> bool:
    """Return whether a loop's variable is used after the loop, where it still has the last row."""
    in_comprehension = any(hasattr(it, "generators") for it, _ in function.ancestors(name))
    return not (in_comprehension or loop_of(function, name))


def _only_changes(statements: list[ast.stmt], changes: list[ast.expr]) -> bool:
    def is_change(statement: ast.stmt) -> bool:
        match statement:
            case ast.If(_, body, otherwise):
                return _only_changes([*body, *otherwise], changes)
            case ast.Assign(targets) | ast.Delete(targets):
                return all(each in changes for each in targets)
            case ast.AugAssign(target) | ast.Expr(target):
                return target in changes
        return False

    return all(map(is_change, statements))


def _attribute_behind(
    function: Function, node: ast.AST, machine: str, seen: frozenset[str] = frozenset()
) -> str:
    """Return "users" for ``self.users``, for a view of it, and for a variable with either."""
    match node:
        case ast.Attribute(ast.Name(owner), name) if owner == machine:
            return name
        case ast.Name(name) if name not in seen and (source := only_source(function, name)):
            return _attribute_behind(function, source, machine, seen | {name})
        case ast.Call(ast.Attribute(owner, method)) if method in _LOOKUPS:
            return _attribute_behind(function, owner, machine, seen)
    return ""
