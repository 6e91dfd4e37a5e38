"""Finds what a function changes: by an assignment, with ``next``, or with a collection's method."""

from __future__ import annotations

import ast
from collections import deque
from collections.abc import Callable, Iterator
from types import FunctionType, ModuleType, SimpleNamespace
from typing import Any, Final, NamedTuple

from consensus.machines.rules.functions import UNKNOWN, Function, attribute_of, callee

COLLECTIONS: Final = (list, dict, set, deque, bytearray)
_TAKING: Final = frozenset({"pop", "popleft", "popitem", "setdefault"})
_CHANGING: Final = frozenset(
    {"append", "appendleft", "extend", "extendleft", "insert", "remove", "clear", "sort", "reverse"}
    | {"rotate", "update", "add", "discard", "move_to_end", "subtract", "difference_update"}
)
"""They return None. If the result is used, as in ``price.add(fee)``, it is another method."""


class Mutation(NamedTuple):
    """A change at ``node``, of the object that the expression ``target`` gives."""

    node: ast.expr
    target: ast.expr
    attribute: str = ""
    """The attribute that is assigned, if it is one."""


def changes_in(function: Function) -> Iterator[Mutation]:
    """Yield the changes of objects. Assignments to plain names are not among them."""
    for node in function.nodes:
        match node:
            case ast.Attribute(owner, name, ast.Store() | ast.Del()):
                yield Mutation(node, owner, name)
            case ast.Subscript(owner, _, ast.Store() | ast.Del()):
                yield Mutation(node, owner)
            case ast.Call(ast.Name("next"), [iterator, *_]):
                yield Mutation(node, iterator)
            case ast.Call(ast.Attribute(owner, name)):
                is_statement = isinstance(function.parents[node], ast.Expr | ast.Lambda)
                if name in _TAKING or (name in _CHANGING and is_statement):
                    yield Mutation(node, owner)


def path_of(
    function: Function, node: ast.AST | None, seen: frozenset[str] = frozenset()
) -> list[Any]:
    """Return the way to an object: a name, and then each attribute or item on the way.

    It follows a local variable that is bound once, as in ``names = self.waiting``, or only by
    loops. The list is empty if the object may be a copy, such as a slice or a function's result.
    """
    match node:
        case ast.Name(name) if name not in seen:
            if source := only_source(function, name):
                return path_of(function, source, seen | {name})
            if loop := loop_of(function, node):
                path = _path_of_items(function, loop.iter, seen | {name})
                return path and [*path, loop.iter]
            return [node]
        case ast.Subscript(_, ast.Slice()):
            return []
        case ast.Attribute(owner) | ast.Subscript(owner) | ast.Call(ast.Attribute(owner, "get")):
            path = path_of(function, owner, seen)
            return path and [*path, node]
    return []


def _path_of_items(function: Function, node: ast.AST, seen: frozenset[str]) -> list[Any]:
    """Return the way to the collection whose items a loop gets.

    A shallow copy has the same items, unless it is that of a ``Table``. Only the types of variables
    and attributes are known, so the copy of a collection further inside is not followed.
    """
    match node:
        case ast.Name(name) if name not in seen and (source := only_source(function, name)):
            return _path_of_items(function, source, seen | {name})
        case ast.Call(ast.Attribute(owner, "values" | "items")):
            return path_of(function, owner, seen)
        case ast.Call(ast.Name("list" | "tuple" | "sorted" | "reversed"), [items]):
            pass
        case ast.Subscript(items, ast.Slice()):
            pass
        case ast.ListComp(ast.Name(name), [ast.comprehension(ast.Name(it), items)]) if name == it:
            pass
        case _:
            return path_of(function, node, seen)
    path = _path_of_items(function, items, seen)
    return path if len(path) <= 2 else []


def only_source(function: Function, name: str) -> ast.AST | None:
    """Return the expression that is assigned to a local variable, if that is its only binding."""
    sources = function.sources_of(name)
    return sources[0] if len(sources) == 1 else None


def loop_of(function: Function, node: ast.Name) -> ast.For | None:
    """Return the loop around a variable that binds it to each item, or to a pair's second half.

    Other loops may use the same name. An assignment, as in ``user = copy(user)``, gives None.
    """
    loops = []
    for target in function.bindings.get(node.id, ()):
        loop = function.parents.get(target)
        if isinstance(loop, ast.Tuple) and loop.elts[1:] == [target]:
            loop = function.parents[loop]
        if not isinstance(loop, ast.For | ast.comprehension):
            return None
        loops.append(loop)
    around = (each for each, _ in function.ancestors(node) if isinstance(each, ast.For))
    return next((each for each in around if each in loops), None)


def changed_variables(
    function: Function, is_own: Callable[[Any], bool]
) -> Iterator[tuple[ast.expr, str, Any]]:
    """Yield each change of an outside variable, with its name in ``__not_state__`` and its owner.

    ``is_own`` tells whether a module, class or function is a part of the program.
    """
    for node in function.nodes:
        match node:
            case ast.Name(name, ast.Store() | ast.Del()) if name not in function.bindings:
                yield node, _label(function, name), None
    for change in changes_in(function):
        if not (path := path_of(function, change.target)):
            continue
        value, label, owner = function.value_of(path[0]), _label(function, path[0].id), None
        steps = path[1:]
        while steps and isinstance(steps[0], ast.Attribute) and value is not UNKNOWN:
            name = steps.pop(0).attr
            if _is_namespace(value):
                if not is_own(value):
                    break
                label, owner = f"{value.__name__}.{name}", value
            elif not _is_record(value, is_own):
                break
            value = attribute_of(value, name)
        else:
            if _is_namespace(value):
                if change.attribute and not steps and is_own(value):
                    yield change.node, f"{value.__name__}.{change.attribute}", value
            elif _is_changed(value, change, bool(steps), is_own):
                yield change.node, label, owner


def _is_changed(
    value: Any, change: Mutation, is_inside: bool, is_own: Callable[[Any], bool]
) -> bool:
    """Return whether a change is one of data, and not of a library's object such as a metric."""
    if callee(change.node) == "next":
        return not is_inside and hasattr(type(value), "__next__")
    if not is_inside:
        is_collection = issubclass(type(value), COLLECTIONS)
        return _is_record(value, is_own) if change.attribute else is_collection
    if type(value) not in (dict, list):
        return issubclass(type(value), COLLECTIONS)
    items = [*value.values()] if type(value) is dict else value
    return all(issubclass(type(it), COLLECTIONS) or _is_record(it, is_own) for it in items[:10])


def _is_namespace(value: Any) -> bool:
    return issubclass(type(value), ModuleType | type | FunctionType)


def _is_record(value: Any, is_own: Callable[[Any], bool]) -> bool:
    return type(value) is SimpleNamespace or is_own(type(value))


def _label(function: Function, name: str) -> str:
    if name in function.code.co_freevars:
        return f"{name} in {function.function.__qualname__}"
    return f"{function.function.__globals__.get('__name__')}.{name}"
