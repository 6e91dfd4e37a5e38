"""Finds expressions whose value depends on the order of a set, which differs between processes."""

from __future__ import annotations

import ast
import random
import re
from collections.abc import Callable, Container, Iterator
from typing import Final

from consensus.machines.rules.changes import changes_in, only_source
from consensus.machines.rules.functions import Function, callee

_SET: Final = r"(typing\.)?(frozen|Frozen)?[sS]et\b(\[[^|]*\])?"
_DICT_OF_SETS: Final = rf"[\w.]*[dD]ict\[\w+, {_SET}\]"
_SET_METHODS: Final = frozenset({"union", "intersection", "difference", "symmetric_difference"})
_KEEP_ORDER: Final = frozenset({"list", "tuple", "iter", "enumerate", "zip", "map", "filter"})
_USE_ORDER: Final = frozenset({"next", "join", "extend", "deque", "fromkeys", "islice", "str"})
_IGNORE_ORDER: Final = frozenset(
    {"sorted", "len", "set", "frozenset", "any", "all", "bool", "min", "max", "sum", "fsum"}
    | {"update", "issubset", "issuperset", "isdisjoint", "difference_update", *_SET_METHODS}
)
_ORDERED_EFFECTS: Final = frozenset({"append", "appendleft", "extend", "insert", "emit"})
_USE_SEQUENCE: Final = frozenset({"choice", "choices", "sample", "dumps", *_ORDERED_EFFECTS})


def depth_of_sets(annotation: str) -> int | None:
    """Return 0 for the annotation of a set, 1 for a dictionary of sets, and otherwise None."""
    if re.fullmatch(_SET, annotation):
        return 0
    return 1 if re.fullmatch(_DICT_OF_SETS, annotation) else None


class SetOrders:
    """The search in one function.

    Args:
        depth_of: returns ``depth_of_sets`` for an attribute.
        method_of: returns the machine's method with a name.
        tables: the expressions, such as ``self.orders``, that are a ``Table``.
    """

    def __init__(
        self,
        function: Function,
        depth_of: Callable[[ast.Attribute], int | None],
        method_of: Callable[[str], Function | None],
        tables: Container[str],
    ) -> None:
        self._function = function
        self._depth_of = depth_of
        self._method_of = method_of
        self._tables = tables

    def __iter__(self) -> Iterator[ast.expr]:
        """Yield each set whose order matters."""
        function = self._function
        for node in function.nodes:
            if isinstance(node, ast.expr) and self._is_set(node) and self._is_ordered(node):
                is_message = any(
                    type(it) is ast.Raise or child is getattr(it, "msg", None)
                    for it, child in function.ancestors(node)
                )
                is_single = self._runs_only_if(node, f"len({ast.unparse(node)}) == 1")
                if not (is_message or is_single or function.is_logged(node)):
                    yield node

    def _runs_only_if(self, node: ast.AST, condition: str) -> bool:
        """Return whether a node is in a branch of an ``if`` that requires a condition."""
        for parent, child in self._function.ancestors(node):
            match parent:
                case ast.If(test, body) | ast.IfExp(test, body):
                    is_in_body = child in body if isinstance(body, list) else child is body
                    is_and = isinstance(test, ast.BoolOp) and isinstance(test.op, ast.And)
                    parts = ast.iter_child_nodes(test) if is_and else [test]
                    if is_in_body and condition in map(ast.unparse, parts):
                        return True
        return False

    def _is_set(self, node: ast.AST | None, seen: frozenset[str] = frozenset()) -> bool:
        match node:
            case ast.Set(items):
                return len(items) > 1
            case ast.SetComp() | ast.Call(ast.Name("set" | "frozenset")):
                return True
            case ast.Name(name, ast.Load()) if name in self._function.bindings:
                return name not in seen and self._is_local_set(name, seen | {name})
            case ast.Name(_, ast.Load()):
                return type(self._function.value_of(node)) in (set, frozenset)
            case ast.Attribute(_, _, ast.Load()):
                return self._depth_of(node) == 0
            case ast.Subscript(ast.Attribute() as owner, _, ast.Load()):
                return self._depth_of(owner) == 1
            case ast.Call(ast.Attribute(ast.Attribute() as owner, "get" | "pop" | "setdefault")):
                return self._depth_of(owner) == 1
            case ast.Call(ast.Attribute(owner, name)) if name in _SET_METHODS or name == "copy":
                return self._is_set(owner, seen)
            case ast.BinOp(left, ast.Sub() | ast.BitAnd() | ast.BitOr() | ast.BitXor()):
                return self._is_set(left, seen) or callee(left) == "keys"
        return False

    def _is_local_set(self, name: str, seen: frozenset[str]) -> bool:
        match self._function.bindings[name]:
            case [ast.arg(_, ast.expr() as annotation)]:
                return depth_of_sets(ast.unparse(annotation)) == 0
        return all(self._is_set(each, seen) for each in self._function.sources_of(name))

    def _is_ordered(self, node: ast.AST, is_sequence: bool = False) -> bool:
        """Return whether the order of a set matters, or that of a sequence made from a set."""
        parents = self._function.parents
        match parent := parents[node]:
            case ast.For(iter=items) if items is node:
                return self._has_ordered_effect(parent)
            case ast.comprehension(iter=items) if items is node:
                result = parents[parent]
                return type(result) is not ast.SetComp and self._is_ordered(result, True)
            case ast.Call() if callee(parent) in _KEEP_ORDER:
                return self._is_ordered(parent, True)
            case ast.Call() if callee(parent) in _IGNORE_ORDER:
                return False
            case ast.Call(ast.Attribute(ast.Name(name), "extend")) if (
                name in self._function.bindings
            ):
                return self._is_ordered_variable(name, parent)
            case ast.Call() if callee(parent) in _USE_ORDER:
                return True
            case ast.Call():
                return is_sequence and callee(parent) in _USE_SEQUENCE
            case ast.Attribute(_, "pop"):
                loops = (each for each, _ in self._function.ancestors(node))
                loop = next((each for each in loops if isinstance(each, ast.While)), None)
                takes_all = loop and ast.unparse(loop.test) == ast.unparse(node)
                return self._has_ordered_effect(loop) if loop and takes_all else True
            case ast.Assign([ast.Tuple(targets)]):
                return len(targets) > 1
            case ast.Assign([ast.Name(name)]) | ast.AnnAssign(ast.Name(name)):
                return is_sequence and self._is_ordered_variable(name, parent)
            case ast.Starred():
                return type(parents[parent]) in (ast.List, ast.Tuple) and self._is_ordered(
                    parents[parent], True
                )
            case ast.FormattedValue() | ast.AugAssign(ast.Attribute(), ast.Add()):
                return True
        keeps = (ast.Return, ast.Assign, ast.Subscript, ast.Dict, ast.keyword)
        return is_sequence and isinstance(parent, keeps)

    def _is_ordered_variable(self, name: str, assignment: ast.AST) -> bool:
        """Return whether the order of a local sequence matters, unless the function sorts it."""
        function = self._function
        uses = [it for it in function.nodes if isinstance(it, ast.Name) and it.id == name]
        is_sorted = any(getattr(function.parents[each], "attr", "") == "sort" for each in uses)
        if is_sorted or len(function.bindings.get(name, ())) != 1:
            return False
        inside = set(ast.walk(assignment))
        return any(
            type(each.ctx) is ast.Load and each not in inside and self._is_ordered(each, True)
            for each in uses
        )

    def _has_ordered_effect(self, loop: ast.For | ast.While) -> bool:
        """A loop that only counts, removes or updates records has the same effect in any order."""
        for node in (each for statement in loop.body for each in ast.walk(statement)):
            match node:
                case ast.Call(ast.Attribute(ast.Name(name), "append" | "extend")) if (
                    name in self._function.bindings
                ):
                    if self._is_ordered_variable(name, loop):
                        return True
                case ast.Call() if self._changes_own_record(loop, node):
                    continue
                case ast.Call() if self._records_order(self._function, node, set()):
                    return True
                case ast.Return(value) if value and not isinstance(value, ast.Constant):
                    return True
                case ast.Assign([ast.Subscript(ast.Attribute(ast.Name())) as item], value):
                    if self._stores_order(loop, item, value):
                        return True
        return False

    def _stores_order(
        self, loop: ast.For | ast.While, item: ast.Subscript, value: ast.expr
    ) -> bool:
        """Return whether an assignment to an item, in a loop, leaves a trace of the order."""
        owner, key = ast.unparse(item.value), ast.unparse(item.slice)
        if ast.unparse(item) in ast.unparse(value):
            return False
        if owner not in self._tables and not self._runs_only_if(item, f"{key} in {owner}"):
            return True  # a dictionary keeps the order in which it got its keys
        if not isinstance(loop, ast.For) or not isinstance(loop.target, ast.Name):
            return True
        # The keys have no order of their own here. So it is enough that no round depends on the
        # earlier ones, as with a counter, and that two rounds cannot give one key different rows.
        element, used = loop.target.id, _names(item.slice) | _names(value)
        changed = [it.target for it in changes_in(self._function) if it.node in ast.walk(loop)]
        changing = _names(loop, ast.Store).union(map(_root, changed)) - {element}
        draws = any(hasattr(random.Random, callee(it)) for it in ast.walk(value))
        has_other_change = [*map(ast.unparse, changed)].count(owner) > 1
        may_collide = (has_other_change and element not in _names(item.slice)) or (
            element in _names(value) and not _is_own_key(item.slice, element)
        )
        return bool(changing & used) or draws or may_collide or _takes_only_some(loop, owner)

    def _changes_own_record(self, loop: ast.For | ast.While, call: ast.Call) -> bool:
        """Return whether a call such as ``user.inbox.append(text)`` is harmless in a loop.

        It is if each element has its own record, or if a record gets the same from all elements.
        """
        assigned = _names(loop, ast.Store)
        match call.func:
            case ast.Attribute(ast.Attribute(ast.Name(record))) if record in assigned:
                match loop, only_source(self._function, record):
                    case (
                        ast.For(ast.Name(element)),
                        ast.Subscript(_, key) | ast.Call(ast.Attribute(_, "get"), [key, *_]),
                    ) if _is_own_key(key, element):
                        return True
                    case (
                        ast.For(ast.Name(element)),
                        ast.Call(ast.Attribute(owner, "setdefault"), [key, *_]),
                    ) if _is_own_key(key, element) and ast.unparse(owner) in self._tables:
                        return True  # a dictionary would keep the order of its new keys
                return _names(call) & assigned == {record}
        return False

    def _records_order(self, function: Function, node: ast.AST, seen: set[str]) -> bool:
        """Return whether a node is a call whose effect depends on the calls before it."""
        match node:
            case ast.Call(ast.Attribute(ast.Name("context"), "uuid4" | "uuid7" | "random")):
                return True
            case ast.Call(ast.Attribute(ast.Name("self"), name)) if method := self._method_of(name):
                is_new = name not in seen
                seen.add(name)
                return is_new and any(self._records_order(method, it, seen) for it in method.nodes)
            case ast.Call(ast.Attribute(ast.Name(name))) if seen and name in function.bindings:
                return False  # a local list of a method that the loop calls
            case ast.Call(ast.Attribute(ast.Subscript() | ast.Call())):
                return False  # each element may have its own list
            case ast.Call(ast.Attribute(ast.Attribute(ast.Subscript()))):
                return False
            case ast.Call(ast.Attribute(ast.Attribute(ast.Name(name)))) if seen and name != "self":
                return False
        return callee(node) in _ORDERED_EFFECTS


def _names(tree: ast.AST, use: type[ast.expr_context] = ast.Load) -> set[str]:
    """Return the variables that some code reads, or with ``ast.Store`` those that it assigns."""
    return {it.id for it in ast.walk(tree) if isinstance(it, ast.Name) and type(it.ctx) is use}


def _is_own_key(key: ast.expr, element: str) -> bool:
    """Return whether a key is a loop's element, or a tuple or string that contains all of it."""
    match key:
        case ast.Tuple(parts) | ast.JoinedStr(parts) | ast.Call(ast.Name("str"), parts):
            return any(_is_own_key(it, element) for it in parts)
        case ast.BinOp(left, ast.Add(), right):
            return _is_own_key(left, element) or _is_own_key(right, element)
        case ast.FormattedValue(value, _, None):
            return _is_own_key(value, element)
    return ast.unparse(key) == element


def _root(node: ast.expr) -> str:
    """Return "a" for ``a.b[c].get(d)``. A change of that object does not change ``c`` or ``d``."""
    match node:
        case ast.Attribute(owner) | ast.Subscript(owner) | ast.Call(ast.Attribute(owner)):
            return _root(owner)
    return ast.unparse(node)


def _takes_only_some(loop: ast.For, owner: str) -> bool:
    """Return whether a loop can end early, or tests a counter or the size of what it fills."""
    nodes = list(ast.walk(loop))
    counters = {ast.unparse(it.target) for it in nodes if isinstance(it, ast.AugAssign)}
    tests = [it.test for it in nodes if isinstance(it, ast.If)]
    tested = {ast.unparse(it) for test in tests for it in ast.walk(test)}
    ends = any(isinstance(it, ast.Break | ast.Return) for it in nodes)
    return ends or not tested.isdisjoint({*counters, f"len({owner})"})
