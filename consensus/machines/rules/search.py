"""Follows the calls of a machine's commands and queries, and collects the broken rules."""

from __future__ import annotations

import ast
import contextlib
import datetime
import functools
import inspect
import random
import sys
from collections import defaultdict, deque
from collections.abc import Container, Iterable, Iterator, Mapping
from types import FunctionType, ModuleType
from typing import Any, Final, NamedTuple

from consensus.codec import SCALARS
from consensus.codec.kinds.classes import own_bases
from consensus.codec.kinds.defaults import declared_defaults, validators_of
from consensus.codec.kinds.modules import has_stable_commands
from consensus.codec.table.mapping import Table
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.rules.changes import COLLECTIONS, changed_variables, changes_in, path_of
from consensus.machines.rules.functions import EXEMPTION, UNKNOWN, Function, attribute_of, callee
from consensus.machines.rules.host import host_value, is_unused_fallback
from consensus.machines.rules.rows import discarded_changes
from consensus.machines.rules.sets import SetOrders, depth_of_sets
from consensus.machines.signatures.signatures import MethodTable
from consensus.machines.source.code import functions_of, is_shipped_code, names_in, own_functions
from consensus.machines.source.scripts import scripts_of
from consensus.machines.state.attributes import attributes_of
from consensus.runtime.logs import get_logger

log = get_logger("consensus.machines.rules")

STATE_METHODS: Final = ("dump_state", "load_state", "snapshot", "restore")
_CONSTRUCTORS: Final = ("__new__", "__init__", "__post_init__", "__attrs_post_init__")
_BUILT_IN_NAMES: Final = frozenset(
    name for kind in (*COLLECTIONS, str, int, datetime.datetime, Table) for name in dir(kind)
)
"""An attribute with such a name says nothing about the class of its object."""
_NO_ARGUMENTS: Final = ast.Call(ast.Name(""), [], [])


class Mistake(NamedTuple):
    """A line that breaks a rule."""

    file: str
    line: int
    kind: str
    """The same for all mistakes of one sort, wherever they are. Descriptions store these texts."""
    text: str
    remedy: str
    queue: str = ""
    """The queue to which the line pushes. The line is a mistake only in a program without it."""


class _Attribute(NamedTuple):
    """What the search knows about an attribute of a new machine."""

    kind: type
    holds_sets: bool


class _Visit(NamedTuple):
    """A function, and how it is called."""

    function: FunctionType
    is_query: bool
    machine: str = ""
    """The parameter that is the machine."""
    given: frozenset[str] = frozenset()
    """The parameters or fields for which the caller has a value."""


def mistakes_of(
    adapter: MethodAdapter, queues: Container[str] | None = None
) -> list[Mistake] | None:
    """Return a machine's mistakes, or None if the source of a command is missing.

    The first call must precede the loading of a state, because it examines the attributes. The
    names in ``context.push`` are checked only if you pass the program's ``queues``.
    """
    if adapter.initial_types is None:
        adapter.initial_types = tuple(
            (name, _Attribute(type(it), type(it) is defaultdict and it.default_factory is set))
            for name, it in attributes_of(adapter.machine).items()
        )
    has_database = scripts_of(adapter) is not None
    found = _mistakes(adapter.table, adapter.initial_types, adapter.stores_attributes, has_database)
    return found and [
        it for it in found if not it.queue or (queues is not None and it.queue not in queues)
    ]


@functools.lru_cache(maxsize=256)
def _mistakes(
    table: MethodTable, attributes: Any, stores_attributes: bool, has_database: bool
) -> list[Mistake] | None:
    try:
        return _Search(table, dict(attributes), stores_attributes, has_database).run()
    except Exception as error:  # such as source that nests too deep; it must not prevent a start
        name = table.machine.__name__
        log.warning(f"the rules for commands cannot be checked in {name}", error=repr(error))
        return None


class _Search:
    """The search for one machine."""

    def __init__(
        self,
        table: MethodTable,
        attributes: Mapping[str, _Attribute],
        stores_attributes: bool,
        has_database: bool,
    ) -> None:
        self._table = table
        self._machine = machine = table.machine
        self._attributes = attributes
        self._stores_attributes = stores_attributes
        self._has_database = has_database
        self._commands = {each.name for each in table if each.mark.kind == "command"}
        self._is_own_module = functools.cache(self._judge_module)
        self._read = functools.cache(_read)
        known = table.codec.classes.before_last_round().values()
        self._classes = {base for each in known for base in each.__mro__ if self._is_own(base)}
        self._classes -= set(machine.__mro__)
        hooks = own_functions(machine, STATE_METHODS)
        self._stored = {name for each in hooks for _, name, _ in names_in(each.__code__)}
        """The machine's own ``dump_state`` may store the variables with these names."""
        self._visited: set[_Visit] = set()
        self._pending: deque[_Visit] = deque()
        self._found: dict[tuple[str, int, str], Mistake] = {}

    def run(self) -> list[Mistake] | None:
        for method in self._table:
            member = attribute_of(self._machine, method.name)
            for each in functions_of(member):
                for it in (each, *_wrappers(member)):
                    self._add(_Visit(it, method.mark.kind != "command", _first(it)))
        if any(self._read(visit.function) is None for visit in self._pending):
            return None
        while self._pending:
            visit = self._pending.popleft()
            if function := self._read(visit.function):
                self._follow_calls(function, visit)
                if visit.is_query:
                    self._check_query(function, visit)
                else:
                    self._check_command(function, visit)
                    self._note_pushes(function)
        return sorted(self._found.values())

    def _judge_module(self, name: str) -> bool:
        module = sys.modules.get(name)
        namespace = vars(module) if module else {"__name__": name}
        return is_shipped_code(namespace, self._machine) and not has_stable_commands(name)

    def _is_own(self, owner: Any) -> bool:
        name = owner.__name__ if issubclass(type(owner), ModuleType) else owner.__module__
        return type(name) is str and self._is_own_module(name)

    def _add(self, visit: _Visit) -> None:
        function: Any = visit.function
        is_own = self._is_own_module(function.__globals__.get("__name__", ""))
        if is_own and visit not in self._visited:
            self._visited.add(visit)
            self._pending.append(visit)

    def _note(
        self, function: Function, node: ast.expr, kind: str, text: str, remedy: str, queue: str = ""
    ) -> None:
        if not function.is_exempt(node):
            place = function.code.co_filename, node.lineno, kind
            name = function.function.__qualname__.rpartition("<locals>.")[2]
            remedy = f'{remedy}. If the line is harmless, end it with "{EXEMPTION}"'
            self._found.setdefault(place, Mistake(*place, f"{name} {text}", remedy, queue))

    # -- Calls, clocks and random values

    def _follow_calls(self, function: Function, visit: _Visit) -> None:
        for node in function.nodes:
            if not isinstance(node, ast.Name | ast.Attribute) or type(node.ctx) is not ast.Load:
                continue
            call = function.call_of(node)
            for value, is_of_machine in self._values_of(function, visit, node, call):
                if function.is_logged(node) or is_unused_fallback(function, node, visit.given):
                    break
                if call and host_value(value, call) and function.is_stopwatch(call):
                    break
                for name, remedy, where in self._use(value, call, visit, is_of_machine):
                    text = f"calls {name}(){where}, whose result differs between members"
                    self._note(function, node, f"{name}()", text, remedy)

    def _values_of(
        self, function: Function, visit: _Visit, node: ast.expr, call: ast.Call | None
    ) -> list[tuple[Any, bool]]:
        """Return what an expression may be, each with whether it is a method of the machine."""
        match node:
            case ast.Attribute(ast.Name(owner), name) if owner == visit.machine:
                # Commands are searched anyway, and a query cannot call one.
                if name in self._attributes or name in self._commands:
                    return []
                return [(attribute_of(self._machine, name), True)]
            case ast.Name("cls") if call and _first(function.function) == "cls":
                home = function.code.co_qualname.rpartition(".")[0]
                return [(function.function.__globals__.get(home), False)]
            case ast.Attribute(ast.Call(ast.Name("super")), name):
                return [(self._inherited(function, name), bool(visit.machine))]
            case ast.Attribute(owner, name):
                if (value := function.value_of(owner)) is UNKNOWN:
                    return [(each, False) for each in self._members_named(name, call)]
                if issubclass(type(value), random.Random):
                    return [(getattr(value, name, None), False)]
                if call and name.startswith("model_validate") and isinstance(value, type):
                    return [(each, False) for each in validators_of(value)]
        value, parent = function.value_of(node), function.parents[node]
        if type(value) is dict and isinstance(parent, ast.Subscript) and function.call_of(parent):
            return [(each, False) for each in value.values() if type(each) is FunctionType]
        is_owner = isinstance(parent, ast.Attribute)
        is_compared = isinstance(parent, ast.Compare) or callee(parent) == "isinstance"
        return [] if value is UNKNOWN or is_owner or is_compared else [(value, False)]

    def _inherited(self, function: Function, name: str) -> Any:
        """Return what ``super().name`` means in a method."""
        home = function.value_of(ast.Name("__class__"))
        order = self._machine.__mro__
        order = order if home in order else getattr(home, "__mro__", (home,))
        bases = order[order.index(home) + 1 :]
        return next((vars(base)[name] for base in bases if name in vars(base)), None)

    def _members_named(self, name: str, call: ast.Call | None) -> list[Any]:
        """Return the methods or properties with a name, if only one family of classes has it."""
        owners = [each for each in self._classes if name in vars(each)]
        if not owners or name in _BUILT_IN_NAMES:
            return []
        members = [attribute_of(each, name) for each in owners]
        if call is None:
            is_field = any(name in declared_defaults(each) for each in self._classes)
            members = [each for each in members if type(each) is property and not is_field]
        is_family = any(all(issubclass(each, base) for each in owners) for base in owners)
        return members if is_family else []

    def _use(
        self, value: Any, call: ast.Call | None, visit: _Visit, is_of_machine: bool = False
    ) -> Iterator[tuple[str, str, str]]:
        """Queue the functions that a use of a value runs, and yield the host's values in it."""
        if found := host_value(value, call):
            if not visit.is_query:
                yield *found, ""
        elif issubclass(type(value), type):
            if call and not visit.is_query and self._is_own(value):
                yield from self._construct(value, call, visit)
        else:
            for function in functions_of(value)[:1]:  # of a property, only the getter
                code = function.__code__
                names = code.co_varnames[: code.co_argcount]
                is_bound = names[:1] in (("self",), ("cls",))
                arguments = _arguments(names[is_bound:], call)
                passed = (k for k, it in arguments.items() if getattr(it, "id", 0) == visit.machine)
                machine = "self" if is_of_machine and names[:1] == ("self",) else next(passed, "")
                given = frozenset(names) if call and _has_stars(call) else _given(arguments)
                if machine or not visit.is_query:
                    self._add(_Visit(function, visit.is_query, machine, given))

    def _construct(
        self, kind: type, call: ast.Call, visit: _Visit
    ) -> Iterator[tuple[str, str, str]]:
        self._classes.update(base for base in kind.__mro__ if self._is_own(base))
        self._classes -= set(self._machine.__mro__)
        fields = declared_defaults(kind)
        arguments = _arguments(fields, call)
        constructors = [attribute_of(kind, name) for name in _CONSTRUCTORS]
        for each in constructors[:2]:
            yield from self._use(each, call, visit)
        validators = [each for base in own_bases(kind) for each in validators_of(base)]
        for each in (*constructors[2:], *validators):
            for function in functions_of(each):
                self._add(_Visit(function, False, given=_given(arguments)))
        # With ``*values``, ``**values`` or an alias, any field may have a value.
        named = {name.lstrip("_") for name in arguments}
        if not named <= {name.lstrip("_") for name in fields} or _has_stars(call):
            return
        if any(self._is_own(it) and self._read(it) for it in functions_of(constructors[1])):
            return  # a hand-written ``__init__`` need not use the factories
        for name, (_, factory) in fields.items():
            if callable(factory) and name.lstrip("_") not in named:
                for found, remedy, where in self._use(factory, _NO_ARGUMENTS, visit):
                    yield found, remedy, where or f" for the default of {kind.__name__}.{name}"

    def _note_pushes(self, function: Function) -> None:
        """Note the constant names of queues. A wrong one would start a failure vote."""
        for call in (each for each in function.nodes if isinstance(each, ast.Call)):
            if _is_push(function.value_of(call.func)):
                name = _arguments(["queue"], call).get("queue", call)
                queue = name.value if isinstance(name, ast.Constant) else function.value_of(name)
                if type(queue) is str and queue:
                    text = f"pushes a job, but the program has no Queue named {queue!r}"
                    remedy = (
                        "Correct the name, or add the queue. To discard the jobs, as in a test, "
                        f"pass skip_calls={[queue]!r}"
                    )
                    self._note(function, call, "missing queue", text, remedy, queue)

    # -- Sets and changes

    def _check_command(self, function: Function, visit: _Visit) -> None:
        def method_of(name: str) -> Function | None:
            found = functions_of(attribute_of(self._machine, name)) if visit.machine else []
            return self._read(found[0]) if found and self._is_own(found[0]) else None

        depth_of = functools.partial(self._depth_of_sets, visit)
        tables = {f"{visit.machine}.{k}" for k, it in self._attributes.items() if it.kind is Table}
        for node in SetOrders(function, depth_of, method_of, tables):
            name = ast.unparse(node)
            text = f"depends on the order of the set {name}, which differs between members"
            self._note(function, node, "set order", text, f"Use sorted({name}) or min({name})")
        changes = [
            (node, label, "an attribute that __init__ creates")
            for node, label, owner in changed_variables(function, self._is_own)
            if owner not in self._machine.__mro__  # a snapshot has its class attributes
            and label.partition(" ")[0].rpartition(".")[2] not in self._stored
        ]
        if self._has_database:
            changes += [(*each, "a table") for each in self._changed_attributes(function, visit)]
        for node, label, place in changes:
            if label not in self._table.not_state:
                text = f"changes {label}, which is neither replicated nor stored"
                remedy = f'Keep the data in {place}, or add "{label}" to __not_state__ for a cache'
                self._note(function, node, "outside variable", text, remedy)

    def _check_query(self, function: Function, visit: _Visit) -> None:
        is_helper = function.code.co_name not in {each.name for each in self._table}
        if not self._stores_attributes or (is_helper and _has_switch(function)):
            return
        for node, label in self._changed_attributes(function, visit):
            if label not in self._table.not_state:
                text = f"changes {label} in a query, which runs on only one member"
                remedy = (
                    "Change a copy, or use a command. For a cache, fill a dict that a "
                    "functools.cached_property returns"
                )
                self._note(function, node, "change in query", text, remedy)
        for node, name in discarded_changes(function, visit.machine):
            if name in self._attributes and self._attributes[name].kind is Table:
                text = f"changes a copy of a row of {name}, which the query then discards"
                remedy = "Put the rows into a list or a variable, change them, and return that"
                self._note(function, node, "discarded change", text, remedy)

    def _changed_attributes(
        self, function: Function, visit: _Visit
    ) -> Iterator[tuple[ast.expr, str]]:
        for change in changes_in(function):
            match path_of(function, change.target):
                case [ast.Name(visit.machine)] if change.attribute:
                    name = change.attribute
                    has_setter = hasattr(type(attribute_of(self._machine, name)), "__set__")
                    if self._has_database or (has_setter and name not in self._attributes):
                        continue  # a machine with a database rejects the assignment itself
                case [ast.Name(visit.machine), ast.Attribute(_, name), *inside]:
                    if not self._is_data(name, callee(change.node), bool(inside)):
                        continue
                case _:
                    continue
            yield change.node, f"{self._machine.__name__}.{name}"

    def _is_data(self, name: str, method: str, is_inside: bool) -> bool:
        """Return whether a change of an attribute's object, or of one inside it, is certain."""
        if name not in self._attributes or any(method in vars(each) for each in self._classes):
            return False
        kind = self._attributes[name].kind
        if kind is Table:  # a row is decoded for its reader
            return not is_inside and method != "next"
        if method == "next":
            return not is_inside and hasattr(kind, "__next__")
        return issubclass(kind, COLLECTIONS) or kind in self._classes

    def _depth_of_sets(self, visit: _Visit, node: ast.Attribute) -> int | None:
        if getattr(node.value, "id", None) != visit.machine:
            return self._fields_with_sets.get(node.attr)
        attribute = self._attributes.get(node.attr)
        if attribute is None or attribute.kind in SCALARS:
            return None
        if attribute.kind in (set, frozenset):
            return 0
        is_annotated = (node.attr, 1) in self._annotated([self._machine])
        return 1 if attribute.holds_sets or is_annotated else None

    @functools.cached_property
    def _fields_with_sets(self) -> dict[str, int | None]:
        """The ``depth_of_sets`` of each field on which all classes agree."""
        found: dict[str, int | None] = {}
        for name, depth in self._annotated(self._classes):
            found[name] = depth if found.get(name, depth) == depth else None
        return found

    def _annotated(self, classes: Iterable[type]) -> Iterator[tuple[str, int | None]]:
        """Yield the attributes that classes declare or initialize, with ``depth_of_sets``."""
        for kind in (base for each in classes for base in each.__mro__ if self._is_own(base)):
            with contextlib.suppress(NameError):  # an annotation has a name that does not exist
                for name, hint in inspect.get_annotations(kind).items():
                    yield name, depth_of_sets(hint.__name__ if type(hint) is type else str(hint))
            for init in filter(None, map(self._read, functions_of(vars(kind).get("__init__")))):
                for node in init.nodes:
                    match node:
                        case ast.AnnAssign(ast.Attribute(_, name), hint):
                            yield name, depth_of_sets(ast.unparse(hint))
                        case ast.Assign([ast.Attribute(_, name)], value):
                            yield name, 0 if callee(value) in ("set", "frozenset") else None


def _read(function: FunctionType) -> Function | None:
    if function.__code__.co_filename.startswith("<"):  # attrs gives generated code a source
        return None
    with contextlib.suppress(OSError):
        return Function(function)
    return None


def _is_push(value: Any) -> bool:
    """Compare the names, because ``consensus.context`` is in a layer above this package."""
    is_function = type(value) is FunctionType
    return is_function and (value.__module__, value.__name__) == ("consensus.context", "push")


def _wrappers(member: Any) -> list[FunctionType]:
    """Return the functions that decorators have put around a method."""
    found: list[Any] = []
    inspect.unwrap(member, stop=found.append)
    return [each for each in found if type(each) is FunctionType]


def _first(function: FunctionType) -> str:
    return "".join(function.__code__.co_varnames[: min(1, function.__code__.co_argcount)])


def _arguments(names: Iterable[str], call: ast.Call | None) -> dict[str, ast.expr]:
    if call is None:
        return {}
    return dict(zip(names, call.args, strict=False)) | {
        each.arg: each.value for each in call.keywords if each.arg
    }


def _given(arguments: Mapping[str, ast.expr]) -> frozenset[str]:
    return frozenset(
        name for name, it in arguments.items() if not isinstance(it, ast.Constant) or it.value
    )


def _has_stars(call: ast.Call) -> bool:
    return ast.Starred in map(type, call.args) or any(not each.arg for each in call.keywords)


def _has_switch(function: Function) -> bool:
    """Return whether a parameter such as ``create`` may decide what a function does."""
    return any(
        isinstance(node, ast.Name)
        and ast.arg in map(type, function.bindings.get(node.id, ()))
        and isinstance(function.parents[node], ast.If | ast.IfExp | ast.BoolOp | ast.UnaryOp)
        for node in function.nodes
    )
