"""The parts of a program on which the effects of a machine's commands may depend.

The search begins at the commands and follows names: to methods, functions, classes and constants of
the program, but not into libraries. It knows no types, so ``item.total()`` leads to ``total`` of
every class. It can therefore find too much or too little, and only warnings depend on it.

The hashes of ``CommandCode`` identify a program in ``programs.json`` and in backups, so it must
find the same parts in all releases. ``whole_code`` finds more.
"""

from __future__ import annotations

import ast
import contextlib
import functools
import hashlib
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Set
from types import FunctionType, ModuleType
from typing import Any, Final

from consensus.codec.kinds.classes import own_bases
from consensus.codec.kinds.defaults import declared_defaults, validators_of
from consensus.codec.kinds.modules import has_stable_commands
from consensus.machines.signatures.signatures import MethodTable
from consensus.machines.source.assignments import assignments_of
from consensus.machines.source.code import functions_of, is_own_code
from consensus.machines.source.fingerprints import body_of, definition_of, tree_text
from consensus.runtime.imports import resolve_lazy
from consensus.runtime.logs import get_logger

log = get_logger("consensus.machines.command_code")

MACHINE: Final = "self"
"""Stands for the machine's class in the name of a part, because that class can be renamed."""


def is_same_part(one: str, other: str) -> bool:
    """Return whether two values of ``CommandCode.hashes`` differ at most in declared renames."""
    return not set(one.split()).isdisjoint(other.split())


class CommandCode:
    """The result of the search for one machine.

    Attributes:
        hashes: for each part, the hash of its source, and that with the oldest declared names.
        classes: the stored classes that the code names, with their subclasses and fields.
        library_functions: the functions of libraries that the code names, with their packages.
        modules: the modules of the program that contain the parts.
        names: all names of global variables and attributes in the code.
        operands: the names that occur otherwise than before a dot.
        positional: the names of the functions and classes that get positional arguments.
    """

    def __init__(self, table: MethodTable) -> None:
        self._table = table
        self._machine = table.machine
        self.classes: set[str] = set()
        self.library_functions: set[str] = set()
        self.modules: set[ModuleType] = set()
        self.names: set[str] = set()
        self.operands: set[str] = set()
        self.positional: set[str] = set()
        self._trees: defaultdict[str, list[Any]] = defaultdict(list)
        self._visited: set[tuple[Any, ...]] = set()
        self._pending: list[tuple[list[Any], ModuleType, Set[str]]] = []
        """Trees whose names are still to be followed, with their modules and local variables."""
        self._named_classes: set[type] = set()
        self._known = table.codec.classes.before_last_round()
        self._oldest = self._oldest_names()
        self._commands = {method.name for method in table if method.mark.kind == "command"}
        self.hashes: dict[str, str] = {}
        try:
            self._search()
            self._add_parameters()
            self.hashes = {part: self._hashes(self._trees[part]) for part in sorted(self._trees)}
        except Exception as error:  # such as source that nests too deep, or was edited meanwhile
            log.warning(
                f"the source of {self._machine.__name__} cannot be searched, so `raftyard check` "
                "will miss changes of its constants",
                error=type(error).__name__,
            )

    def _oldest_names(self) -> dict[str, str]:
        renames: list[tuple[str, str]] = []
        for kind in self._machine, *self._known.values():
            renames += getattr(kind, "__renamed_fields__", {}).items()
        for method in self._table:
            renames += [(former, method.name) for former in method.mark.former_names]
            renames += method.mark.former_arguments.items()
        # An alias of a class does not show which name is older, so the alphabet decides.
        renames += sorted((name, kind.__name__) for name, kind in self._known.items())
        return {present: former for former, present in reversed(renames)}

    def _hashes(self, trees: list[Any]) -> str:
        def digest(names: Mapping[str, str]) -> str:
            texts = sorted({tree_text(tree, names=names) for tree in trees})
            return hashlib.sha256(ascii(texts).encode()).hexdigest()[:8]

        return " ".join(sorted({digest({}), digest(self._oldest)}))

    def _search(self) -> None:
        self._add_members(self._machine, self._commands)
        while self._pending:
            while self._pending:
                self._follow(*self._pending.pop())
            if self._is_new("classes", len(self._named_classes)) and self._named_classes:
                self.classes = self._table.codec.classes.reached_from(self._named_classes)
            for kind in {self._machine, *self._known.values(), *self._named_classes}:
                self._add_members(kind, self.names)
            created = self._named_classes | {self._known[name] for name in self.classes}
            for kind in created - set(self._machine.__mro__):
                self._add_special_methods(kind)

    def _is_new(self, *key: Any) -> bool:
        is_new = key not in self._visited
        self._visited.add(key)
        return is_new

    def _own_module(self, name: str | None) -> ModuleType | None:
        module = sys.modules.get(name or "")
        if module is None or has_stable_commands(name):
            return None
        return module if self._is_own(vars(module)) else None

    def _is_own(self, module: Mapping[str, Any]) -> bool:
        return is_own_code(module, self._machine)

    def _functions_of(self, member: Any) -> list[FunctionType]:
        return functions_of(without_cache(member))

    def _add(
        self, part: str, trees: list[Any], module: ModuleType, variables: Set[str] = frozenset()
    ) -> None:
        self.modules.add(module)
        self._trees[part].append(trees)
        self._pending.append((trees, module, variables))

    def _add_functions(self, part: str, member: Any, *, is_command: bool = False) -> None:
        for function in self._functions_of(member):
            module = self._own_module(function.__globals__.get("__name__"))
            is_generated = function.__code__.co_filename.startswith("<")
            if module is None or is_generated or not self._is_new(part, function):
                continue
            with contextlib.suppress(OSError, SyntaxError):  # it has no source
                definition = definition_of(function.__code__)
                trees: list[Any] = body_of(definition)
                # A command is logged with the names of its arguments, and with their defaults.
                if isinstance(definition, ast.FunctionDef) and not is_command:
                    trees = [definition.args, *trees]
                self._add(part, trees, module, _local_variables(definition))

    def _add_members(self, kind: type, names: set[str]) -> None:
        """Add the methods and constants of a class that have one of the names."""
        is_machine = kind in self._machine.__mro__
        fields = declared_defaults(kind)
        for base in own_bases(kind):
            owner = MACHINE if is_machine else base.__name__
            for name in names.intersection(vars(base)) - fields.keys():
                is_command = is_machine and name in self._commands
                if is_machine and name == "__init__":
                    continue
                part = f"{owner}.{self._oldest.get(name, name) if is_command else name}"
                self._add_functions(part, vars(base)[name], is_command=is_command)
                self._add_variable(part, base.__module__, f"{base.__qualname__}.{name}")

    def _add_special_methods(self, kind: type) -> None:
        """Add what runs without being named: constructors, operators, validators, constraints."""
        for base in own_bases(kind):
            if (module := self._own_module(base.__module__)) and self._is_new("special", base):
                part = f"the special methods and validators of {base.__name__}"
                self.modules.add(module)
                self._trees.setdefault(part, [])
                for name, member in vars(base).copy().items():
                    if name.endswith("__") and not name.startswith("__annotate"):
                        self._add_functions(part, member)
                for validator in validators_of(base):
                    self._add_functions(part, validator)
                for field in declared_defaults(base):
                    values = assignments_of(module).values.get(f"{base.__qualname__}.{field}", [])
                    if calls := [value for value in values if isinstance(value, ast.Call)]:
                        self._add(f"{base.__name__}.{field}", calls, module)

    def _add_variable(self, part: str, module_name: str, name: str) -> None:
        if (module := self._own_module(module_name)) and self._is_new(part, module, name):
            assignments = assignments_of(module)
            if name in assignments.values:
                self._add(part, assignments.values[name], module)
            for origin, original_name in assignments.origins(name):
                self._add_variable(part, origin.__name__, original_name)

    def _follow(self, trees: list[Any], module: ModuleType, variables: Set[str]) -> None:
        """Note the names in some trees, and add the global variables among them."""
        nodes = list(_walk(trees))
        before_dots = {node.value for node in nodes if isinstance(node, ast.Attribute)}
        for node in nodes:
            if isinstance(node, ast.Name) and node.id in variables:
                continue
            if isinstance(node, ast.Call) and node.args:
                # ``context.schedule(self.remind, user)`` passes its further arguments on.
                self.positional.update(map(last_name, [node.func, *node.args[:-1]]))
            elif name := last_name(node):
                self.names.add(name)
                if node not in before_dots:
                    self.operands.add(name)
                if (owner := _module_of(node, module)) and name in vars(owner):
                    self._add_global(owner, name)

    def _add_global(self, module: ModuleType, name: str) -> None:
        value = without_cache(resolve_lazy(vars(module)[name]))
        if issubclass(type(value), type):
            if self._own_module(value.__module__) or value in self._known.values():
                self._named_classes.add(value)
        elif type(value) is FunctionType and self._own_module(value.__module__):
            self._add_functions(name, value)
        elif type(value) in (FunctionType, type(len)):
            package = (value.__module__ or "").partition(".")[0]
            self.library_functions.add(f"{package}.{value.__name__}")
        elif type(value) is not ModuleType:
            self._add_variable(name, module.__name__, name)

    def _add_parameters(self) -> None:
        """Add the defaults and positions of the parameters of commands that the code calls."""
        for method in self._table:
            if method.name not in self._commands & self.names:
                continue
            command = f"{MACHINE}.{self._oldest.get(method.name, method.name)}"
            for name, text in (method.logged_call({}).defaults or {}).items():
                self._trees[f"the default of {name!r} in {command}"].append(text)
            if method.name in self.positional:
                for number, name in enumerate(method.by_position, 1):
                    self._trees[f"parameter {number} of {command}"].append(ast.arg(name))


@functools.lru_cache(maxsize=256)
def command_code_of(table: MethodTable) -> CommandCode:
    """Return the code of a machine's commands."""
    return CommandCode(table)


_CACHED_FUNCTION: Final = type(command_code_of)


def without_cache(value: Any) -> Any:
    """Return the function behind a cache of ``functools``; any other value as it is."""
    if type(value) is functools.cached_property:
        return value.func
    return value.__wrapped__ if type(value) is _CACHED_FUNCTION else value


def _walk(trees: Iterable[ast.AST]) -> Iterator[ast.AST]:
    """Yield all nodes except annotations."""
    pending = list(trees)
    for node in pending:  # grows with the children
        yield node
        annotation = getattr(node, "annotation", None)
        pending += [child for child in ast.iter_child_nodes(node) if child is not annotation]


def _local_variables(definition: ast.AST) -> set[str]:
    names = set()
    for node in ast.walk(definition):
        match node:
            case ast.arg(name) | ast.Name(name, ast.Store()):
                names.add(name)
    return names


def last_name(node: ast.AST) -> str:
    """Return "Change" for ``Change`` and ``models.Change``, and "" for other expressions."""
    if isinstance(node, ast.Attribute):
        return node.attr
    return node.id if isinstance(node, ast.Name) else ""


def _module_of(node: ast.AST, home: ModuleType) -> ModuleType | None:
    """Return the module in which the last name of an expression is looked up, if there is one."""
    if not isinstance(node, ast.Attribute):
        return home if isinstance(node, ast.Name) else None
    outer = _module_of(node.value, home)
    value = resolve_lazy(vars(outer).get(last_name(node.value))) if outer else None
    return value if type(value) is ModuleType else None
