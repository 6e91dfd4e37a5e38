"""The syntax tree of a function, and the values to which its names refer."""

from __future__ import annotations

import ast
import contextlib
import functools
import inspect
import linecache
import re
import sys
from collections import defaultdict
from collections.abc import Iterator
from types import FunctionType, ModuleType
from typing import Any, Final

from consensus.runtime.imports import resolve_lazy

EXEMPTION: Final = "# raftyard: allow"
UNKNOWN: Final = object()
"""The value of an expression that only running it would tell."""

_EXEMPTION: Final = re.compile(r"#\s*raftyard:\s*allow\b")
_LOGGING: Final = frozenset(
    {"debug", "info", "warning", "error", "exception", "critical", "print", "observe"}
)
_Definition = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda


class Function:
    """A function of the program. Raises ``OSError`` if its source is missing.

    Attributes:
        nodes: the nodes of its body, including inner functions but not annotations.
        bindings: for each local variable, the nodes that bind it.
    """

    def __init__(self, function: FunctionType) -> None:
        self.function = function
        self.code = code = function.__code__
        linecache.checkcache(code.co_filename)
        self._lines = linecache.getlines(code.co_filename, function.__globals__)
        found = _definitions("".join(self._lines)).get((code.co_firstlineno, code.co_name), [])
        if len(found) != 1:  # two lambdas in one line cannot be told apart
            raise OSError(f"{function.__qualname__} has no source")
        self.definition = definition = found[0]
        body = definition.body
        self.nodes: list[ast.AST] = [*body] if isinstance(body, list) else [body]
        self.parents: dict[ast.AST, ast.AST] = dict.fromkeys(self.nodes, definition)
        for node in self.nodes:  # grows with the children
            for child in ast.iter_child_nodes(node):
                if child is not getattr(node, "annotation", None):
                    self.parents[child] = node
                    self.nodes.append(child)
        self.bindings: defaultdict[str, list[ast.AST]] = defaultdict(list)
        self._find_bindings()

    def _find_bindings(self) -> None:
        outer: set[str] = set()
        for node in [*ast.iter_child_nodes(self.definition.args), *self.nodes]:
            match node:
                case ast.arg(name) | ast.Name(name, ast.Store() | ast.Del()):
                    self.bindings[name].append(node)
                case ast.MatchMapping(rest=str(name)):
                    self.bindings[name].append(node)
                case ast.alias(name, alias):
                    self.bindings[alias or name.partition(".")[0]].append(node)
                case ast.Global(names):
                    outer.update(names)
                case ast.Nonlocal(names):
                    outer.update(set(names).intersection(self.code.co_freevars))
                case _ if isinstance(defined := getattr(node, "name", None), str):
                    self.bindings[defined].append(node)
        for name in outer:
            self.bindings.pop(name, None)

    def value_of(self, node: ast.AST) -> Any:
        """Return the value of a name such as ``time`` or ``shop.RATES``, without running code."""
        match node:
            case ast.Name(name) if name in self.bindings:
                first, *others = self.bindings[name]
                is_import = isinstance(first, ast.alias) and not others
                return self._imported(first) if is_import else UNKNOWN
            case ast.Name(name) if name in self.code.co_freevars:
                cell = (self.function.__closure__ or ())[self.code.co_freevars.index(name)]
                with contextlib.suppress(ValueError):  # not assigned yet
                    return cell.cell_contents
            case ast.Name(name):
                return resolve_lazy(self.function.__globals__.get(name, UNKNOWN))
            case ast.Attribute(owner, name):
                return attribute_of(self.value_of(owner), name)
        return UNKNOWN

    def _imported(self, alias: Any) -> Any:
        """Only the standard library counts, so no finding depends on what has been imported."""
        statement = self.parents[alias]
        if isinstance(statement, ast.ImportFrom):
            name = "" if statement.level else statement.module or ""
        else:
            name = alias.name if alias.asname else alias.name.partition(".")[0]
        module = sys.modules.get(name, UNKNOWN) if name in sys.stdlib_module_names else UNKNOWN
        return attribute_of(module, alias.name) if isinstance(statement, ast.ImportFrom) else module

    def sources_of(self, name: str) -> list[ast.AST | None]:
        """Return what each binding of a local variable assigns; None if that is no expression."""
        sources: list[ast.AST | None] = []
        for node in self.bindings.get(name, ()):
            match self.parents.get(node):
                case ast.Assign(value=value) | ast.AnnAssign(value=value) | ast.NamedExpr(_, value):
                    sources.append(value)
                case ast.Tuple(targets) as both:
                    values = getattr(self.parents[both], "value", None)
                    is_pairwise = isinstance(values, ast.Tuple) and len(values.elts) == len(targets)
                    pairs = zip(targets, getattr(values, "elts", ()), strict=False)
                    sources.append(dict[ast.AST, Any](pairs)[node] if is_pairwise else None)
                case _:
                    sources.append(None)
        return sources

    def call_of(self, node: ast.AST) -> ast.Call | None:
        """Return the call in which an expression is the function."""
        parent = self.parents[node]
        return parent if isinstance(parent, ast.Call) and parent.func is node else None

    def ancestors(self, node: ast.AST) -> Iterator[tuple[ast.AST, ast.AST]]:
        """Yield each node around a node, from the inside, with its child on the way."""
        while parent := self.parents.get(node):
            yield parent, node
            node = parent

    def is_logged(self, node: ast.AST) -> bool:
        """Return whether an expression is only a part of a log message or a metric."""
        return any(
            callee(each) in _LOGGING and isinstance(self.parents[each], ast.Expr)
            for each, _ in self.ancestors(node)
        )

    def is_stopwatch(self, node: ast.AST, seen: frozenset[str] = frozenset()) -> bool:
        """Return whether a value is only logged, after some arithmetic with local variables."""
        for parent, _ in self.ancestors(node):
            match parent:
                case ast.Assign([ast.Name(name)]) if name in self.bindings and name not in seen:
                    names = (it for it in self.nodes if type(it) is ast.Name and it.id == name)
                    uses = [it for it in names if it is not parent.targets[0]]
                    return bool(uses) and all(self.is_stopwatch(it, seen | {name}) for it in uses)
                case ast.BinOp():
                    continue
            if callee(parent) != "round":
                break
        return self.is_logged(node)

    def is_exempt(self, node: Any) -> bool:
        """Return whether the comment is on a line of a node, or of its simple statement."""
        around = (each for each, _ in self.ancestors(node) if isinstance(each, ast.stmt))
        statement = next(around, node)
        span = node if hasattr(statement, "body") else statement
        return any(map(_EXEMPTION.search, self._lines[span.lineno - 1 : span.end_lineno]))


def callee(node: ast.AST | None) -> str:
    """Return the last name of the function in a call; "" for other nodes."""
    match node:
        case ast.Call(ast.Name(name) | ast.Attribute(_, name)):
            return name
    return ""


def attribute_of(owner: Any, name: str) -> Any:
    """Return an attribute without running the program's code. A property stays a property."""
    if owner is UNKNOWN:
        return UNKNOWN
    if type(owner) is ModuleType:
        return resolve_lazy(vars(owner).get(name, UNKNOWN))
    value = inspect.getattr_static(owner, name, UNKNOWN)
    if type(value) is staticmethod:
        return value.__func__
    is_compiled_class_method = type(value) is type(vars(dict)["fromkeys"])
    return getattr(owner, name) if is_compiled_class_method else value


@functools.lru_cache(maxsize=64)
def _definitions(source: str) -> dict[tuple[int, str], list[_Definition]]:
    """Return the functions of a file, by the first line and the name of their code objects."""
    found: dict[tuple[int, str], list[_Definition]] = {}
    with contextlib.suppress(SyntaxError, ValueError):  # the file was replaced after its import
        for node in ast.walk(ast.parse(source)):
            if isinstance(node, _Definition):
                first = min(each.lineno for each in [node, *getattr(node, "decorator_list", ())])
                found.setdefault((first, getattr(node, "name", "<lambda>")), []).append(node)
    return found
