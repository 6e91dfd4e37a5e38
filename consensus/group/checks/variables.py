"""Finds the variables outside a machine's instance that its commands use.

The search follows names. A function leads to the global variables that it names, and to the
attributes with one of its names in each *owner*: a module, class or function of the program that
the search has reached.

There are two searches. The *narrow* one follows only functions and classes that commands name
directly. Its findings stop rollouts and migrations, so widening it would stop programs that work.
The *wide* one leads only to warnings. It also assumes that a command can meet an instance of any
class that the machine knows, and that code which cannot be read uses every name.

The wide search runs in the event loop, so its work is limited. It goes breadth first, and follows
names before it makes assumptions, so that it omits what commands are least likely to use.
"""

from __future__ import annotations

import contextlib
import enum
import functools
import gc
import logging
import sys
from collections.abc import Callable, Collection, Iterator, Mapping
from types import (
    BuiltinMethodType,
    CodeType,
    FunctionType,
    MethodType,
    MethodWrapperType,
    ModuleType,
)
from typing import Any, Final, Literal, NamedTuple

from consensus.codec import SCALARS
from consensus.codec.kinds.classes import own_bases
from consensus.codec.kinds.defaults import declared_defaults
from consensus.codec.kinds.modules import has_stable_commands, is_in_distribution, package_of
from consensus.codec.kinds.records import fields_of
from consensus.machines.source.code import (
    constant_names,
    functions_of,
    is_own_code,
    is_shipped_code,
    names_in,
    own_functions,
    referenced_values,
    symbols_in,
    usage_of,
)
from consensus.machines.state.attributes import attributes_in_class
from consensus.runtime.imports import resolve_lazy
from consensus.runtime.system.installed import is_compiled
from consensus.statemachine import StateMachine

LOGGING_CLASSES: Final = logging.Filterer, logging.Filter, logging.Formatter, logging.LoggerAdapter
"""What loggers and handlers keep, such as a cache or a count, is no part of a command."""
_COMPUTED_NAMES: Final = frozenset({"getattr", "setattr", "vars", "globals", "__dict__"})
"""A function with one of these names may use variables that it does not name."""
_NOT_VARIABLES: Final = ("__", "_raftyard", "_abc_", "_dflt_")
"""The last is for a default factory in the ``__init__`` of a dataclass; see ``_factories``."""
_BOUND_BUILT_INS: Final = (BuiltinMethodType, MethodWrapperType)
_CACHED_FUNCTION: Final = type(functools.cache(len))
VARIABLES_MAX: Final = 1500
"""The wide search ends here. Each further collection or object in a variable counts as half."""
_FUNCTIONS_MAX: Final = 750
"""It reads this many functions besides the commands' ``own_functions``."""
_DISASSEMBLED_BYTES_MAX: Final = 10_000
"""``constant_names`` is slow. In further code, every name in a ``getattr`` counts as computed."""


class Variable(NamedTuple):
    """An entry of the namespace of a module or class."""

    label: str
    namespace: Mapping[str, Any]
    name: str
    place: Literal["other", "class", "instance"] = "other"
    """Whether it is an attribute of the machine's class, or of the machine."""
    owner_id: int = 0
    """Tells apart variables with the same label."""

    @property
    def key(self) -> tuple[str, int]:
        return self.label, self.owner_id

    def value(self) -> Any:
        return resolve_lazy(self.namespace.get(self.name))

    def is_data(self) -> bool:
        """Return whether it is neither a method or property, nor a name that Python uses."""
        return not (self.name.startswith(_NOT_VARIABLES) or hasattr(type(self.value()), "__get__"))


class _Closure(Mapping[str, Any]):
    """The current values of a function's enclosing variables."""

    def __init__(self, function: FunctionType) -> None:
        cells = zip(function.__code__.co_freevars, function.__closure__ or (), strict=False)
        self._getters: dict[str, Callable[[], Any]] = {
            name: functools.partial(getattr, cell, "cell_contents") for name, cell in cells
        }
        if type(function) is not FunctionType:
            for scope in gc.get_referents(function):
                if type(scope).__name__.startswith("__pyx_scope"):  # Cython keeps no names
                    self._getters["closure"] = functools.partial(gc.get_referents, scope)

    def __getitem__(self, name: str) -> Any:
        try:
            return self._getters[name]()
        except ValueError:  # not assigned yet
            raise KeyError(name) from None

    def __iter__(self) -> Iterator[str]:
        return iter(self._getters)

    def __len__(self) -> int:
        return len(self._getters)


def is_watched_code(module: Mapping[str, Any], machine: type) -> bool:
    """Return whether the wide search enters a module, given by its globals.

    A frozen build, such as PyInstaller's, has the program and all libraries in one directory. The
    path then tells nothing, so a package must be the machine's own or that of its distribution.
    """
    if not getattr(sys, "frozen", False):
        return is_shipped_code(module, machine)
    name = module.get("__name__", "")
    return any(
        package_of(name) == package_of(kind.__module__) or is_in_distribution(name, kind)
        for kind in own_bases(machine)
    )


def is_own_class(kind: type, machine: type, is_own: Callable[..., bool] = is_own_code) -> bool:
    """Return whether the instances of a class hold data of the program."""
    module = sys.modules.get(kind.__module__)
    return (
        module is not None
        and is_own(vars(module), machine)
        and not issubclass(kind, type | enum.Enum | StateMachine)
        and not issubclass(kind, LOGGING_CLASSES)
    )


def named_variables(machine: type, methods: Collection[str]) -> list[Variable]:
    """Return the result of the narrow search."""
    variables: dict[str, Variable] = {}
    attributes: set[str] = set()
    owners: list[Any] = []
    pending: list[Any] = own_functions(machine, methods)
    seen: set[int] = set()
    for value in pending:  # grows with what the functions name
        if id(value) in seen:
            continue
        seen.add(id(value))
        if type(value) is FunctionType:
            namespace = value.__globals__
            if has_stable_commands(namespace.get("__name__")) or not is_own_code(
                namespace, machine
            ):
                continue
            for operation, name, _ in names_in(value.__code__):
                if operation.endswith("_GLOBAL"):
                    variable = _global(namespace, name)
                    variables[variable.label] = variable
                    pending += functions_of(variable.value()) or [variable.value()]
                elif operation.endswith(("_ATTR", "_METHOD")):
                    attributes.add(name)
        elif type(value) is ModuleType:
            if is_own_code(vars(value), machine):
                owners.append(value)
        elif not issubclass(type(value), type):
            pending.append(type(value))
        elif is_own_class(value, machine):
            owners.append(value)
            pending += value.__bases__
            pending += (
                each for member in vars(value).copy().values() for each in functions_of(member)
            )
            for default in _factories(value):
                pending.append(default.value())
                if type(default.value()) in _BOUND_BUILT_INS:
                    variables[default.label] = default
    found = [_attribute(each, name) for each in owners for name in attributes & vars(each).keys()]
    created = usage_of(machine).through_class & usage_of(machine).assigned
    for base in own_bases(machine):
        names = attributes & {*vars(base), *created} - attributes_in_class(machine)
        found += [_attribute(base, name)._replace(place="class") for name in names]
    variables |= {each.label: each for each in found}
    return [each for _, each in sorted(variables.items()) if each.is_data()]


class WideSearch:
    """The wide search.

    Args:
        machine: the machine.
        commands: the names of its commands.
        sample: returns a value and some of the objects in it, except for scalars.

    Attributes:
        has_reached_limit: whether it has omitted a variable or a function.
    """

    def __init__(
        self, machine: Any, commands: Collection[str], sample: Callable[[Any], list[Any]]
    ) -> None:
        self._machine = kind = type(machine)
        self._sample = sample
        self._names = set(commands)
        self._assigned: set[str] = set()
        self._uses_all_names = self._has_compiled_code = False
        self._owners: list[tuple[Any, set[str]]] = []
        """Each with the names that it has had so far."""
        self._seen: dict[int, Any] = {}
        self._variables: dict[tuple[str, int], Variable] = {}
        self._attributes: set[tuple[int, str, bool, int]] = set()
        """The attributes that an earlier round has handled."""
        self._operations: dict[CodeType, list[tuple[str, str]]] = {}
        self._imports: set[str] = set()
        """The modules that the imports inside functions may mean."""
        self._imported_size = 0
        self._pending: list[Any] = []
        self._variables_left: float = VARIABLES_MAX
        self._functions_max = _FUNCTIONS_MAX
        self._bytes_left = _DISASSEMBLED_BYTES_MAX
        self.has_reached_limit = False
        self.functions: set[FunctionType] = set()
        """The functions that it has read."""
        bases = [base for base in own_bases(kind) if not has_stable_commands(base.__module__)]
        if not (bases and commands):
            return
        self._pending += own_functions(kind, commands)
        self._functions_max += len(self._pending)
        self._pending += kind._raftyard_methods.codec.classes.by_name().values()
        self._pending += map(type, sample(dict(vars(machine))))
        for function in own_functions(kind, ["__init__"]):
            self._pending += [
                it for it in referenced_values(function) if issubclass(type(it), type)
            ]
        for base in bases:
            self._add_owner(base, _globals_of(base))
        self._run()

    def variables(self) -> list[Variable]:
        """Return the variables that exist, or that a function assigns as a global variable."""
        return [each for _, each in sorted(self._variables.items()) if each.is_data()]

    def new_attributes(self) -> list[Variable]:
        """Return the attributes that commands may have added to an owner since the last call."""
        found = []
        for owner, known in self._owners:
            if len(vars(owner)) != len(known):
                added = vars(owner).keys() - known
                known.intersection_update(vars(owner))
                known |= added
                # The import of a module may still be running, and define any name.
                has_any_name = self._uses_all_names and issubclass(type(owner), type)
                names = filter(_is_of_program, added if has_any_name else added & self._assigned)
                found += [self._new_attribute(owner, name) for name in sorted(names)]
        return list({each.key: each for each in found if each.is_data()}.values())

    def _new_attribute(self, owner: Any, name: str) -> Variable:
        """A name that is not in the code may come from a call, so it must not be logged."""
        variable = _attribute(owner, name)
        if name in self._names or self._has_compiled_code:
            return variable
        return variable._replace(label=f"a dynamic attribute of {owner.__name__}")

    def follow_imports(self) -> bool:
        """Continue the search, if a module that a function imports has appeared or has grown."""
        modules = [sys.modules.get(name) for name in sorted(self._imports)]
        size = sum(len(vars(each)) for each in modules if type(each) is ModuleType)
        if size == self._imported_size:
            return False
        self._imported_size = size
        self._pending += modules
        self._run()
        return True

    def _run(self) -> None:
        """Alternate, because a new function has new names, and a new name leads to functions."""
        while self._pending:
            values, self._pending = self._pending, []
            for value in values:
                if id(value) not in self._seen:
                    self._seen[id(value)] = value
                    with contextlib.suppress(Exception):  # no object may prevent the start
                        self._follow(value)
            for extend in self._add_named, self._add_unnamed, self._add_implicit:
                for owner, _ in self._owners:
                    if members := vars(owner).copy():
                        extend(owner, members)
                self._pending = [each for each in self._pending if id(each) not in self._seen]
                if self._pending:
                    break

    def _add_named(self, owner: Any, members: dict[str, Any]) -> None:
        for name in sorted(filter(_is_of_program, self._names.intersection(members))):
            self._add_attribute(owner, name, members[name])

    def _add_implicit(self, owner: Any, members: dict[str, Any]) -> None:
        if issubclass(type(owner), type):
            for name, value in members.items():
                if not _is_of_program(name) and self._is_implicit(owner, name):
                    self._pending += functions_of(value)

    def _add_unnamed(self, owner: Any, members: dict[str, Any]) -> None:
        if self._uses_all_names and not self.has_reached_limit:
            for name in filter(_is_of_program, members):
                self._add_attribute(owner, name, members[name])

    def _is_implicit(self, owner: type, name: str) -> bool:
        """Return whether a command may call a special method, such as ``__call__``."""
        return name != "__init__" or name in self._names or owner not in self._machine.__mro__

    def _add_attribute(self, owner: Any, name: str, value: Any) -> None:
        if (key := (id(owner), name, name in self._assigned, id(value))) in self._attributes:
            return
        self._attributes.add(key)
        if self._is_unstored_descriptor(owner, name, type(value)):
            # Inside a tuple, the descriptor counts as data.
            self._add(_attribute(owner, name)._replace(namespace={name: (value,)}))
        elif name in self._assigned or not issubclass(type(value), type | ModuleType):
            self._add(_attribute(owner, name))
        elif id(value) not in self._seen and self._take_variable():
            # Most names of a compiled module are such definitions, and each check would cost.
            self._pending.append(value)

    def _is_unstored_descriptor(self, owner: Any, name: str, kind: type) -> bool:
        """A descriptor of the program may hold values. Snapshots have them only for a field."""
        return (
            hasattr(kind, "__set__")
            and issubclass(type(owner), type)
            and self._is_own(_globals_of(kind))
            and name not in fields_of(owner)
        )

    def _add(self, variable: Variable) -> None:
        if variable.key not in self._variables and self._take_variable():
            self._variables[variable.key] = variable
            self._pending += (objects := self._sample(variable.value()))
            self._variables_left -= len(objects[1:]) / 2

    def _take_variable(self) -> bool:
        """Count one variable, and return whether it is within the limit."""
        self._variables_left -= 1
        self.has_reached_limit |= self._variables_left < 0
        return self._variables_left >= 0

    def _is_own(self, module: Mapping[str, Any]) -> bool:
        name = module.get("__name__")
        return not has_stable_commands(name) and is_watched_code(module, self._machine)

    def _add_owner(self, owner: Any, module: Mapping[str, Any]) -> None:
        self._owners.append((owner, set(vars(owner))))
        if is_compiled(module):
            self._has_compiled_code = True
            self._use_all_names(module)

    def _use_all_names(self, module: Mapping[str, Any]) -> None:
        self._uses_all_names = True
        self._pending.append(sys.modules.get(module.get("__name__", "")))

    def _follow(self, value: Any) -> None:
        kind = type(value)
        if kind is FunctionType:
            self._follow_function(value)
        elif kind is ModuleType:
            # A package without ``__init__.py`` has no file, but may have modules of the program.
            is_namespace = "__path__" in vars(value) and not vars(value).get("__file__")
            if is_namespace or self._is_own(vars(value)):
                self._add_owner(value, vars(value))
        elif issubclass(kind, type):
            is_excluded = issubclass(value, (StateMachine, *LOGGING_CLASSES))
            if not is_excluded and self._is_own(module := _globals_of(value)):
                self._add_owner(value, module)
                self._pending += value.__bases__
                for default in _factories(value):
                    self._add(default)
        elif kind is property:
            self._pending += [value.fget, value.fset, value.fdel]
        elif kind in (classmethod, staticmethod):
            self._pending.append(value.__func__)
        elif kind is MethodType:
            self._pending += [value.__func__, value.__self__]
        elif kind in (functools.partial, functools.partialmethod, functools.cached_property):
            self._pending.append(value.func)
        elif kind is _CACHED_FUNCTION:
            self._pending.append(value.__wrapped__)
        elif "__globals__" in vars(kind):  # a compiled function
            if self._is_own(value.__globals__):
                self._add_function(value)
        else:
            self._pending.append(kind)

    def _follow_function(self, function: FunctionType) -> None:
        module, code = function.__globals__, function.__code__
        self._pending.append(vars(function).get("__wrapped__"))
        if not self._is_own(module):
            return
        if len(self.functions) >= self._functions_max:
            self.has_reached_limit = True
            return
        if code not in self._operations:  # the wrappers of one decorator share their code
            self._operations[code] = self._operations_in(code)
        self.functions.add(function)
        self._add_function(function)
        for operation, name in self._operations[code]:
            if operation.endswith("_GLOBAL"):
                self._add(_global(module, name))
            elif operation == "IMPORT_NAME":
                self._imports.update(candidates := _imported_as(name, module))
                self._pending += map(sys.modules.get, candidates)
            elif operation.endswith(("_ATTR", "_METHOD", "_FROM")):
                self._names.add(name)
            else:
                continue
            if operation == "STORE_ATTR":
                self._assigned.add(name)
            if name == "globals":
                self._use_all_names(module)
            self._uses_all_names |= name in _COMPUTED_NAMES

    def _operations_in(self, code: CodeType) -> list[tuple[str, str]]:
        """Return the operations on names, with ``getattr(user, "mail")`` read as ``user.mail``."""
        found = dict.fromkeys(symbols_in(code))
        for function, operation in ("getattr", "LOAD_ATTR"), ("setattr", "STORE_ATTR"):
            if ("LOAD_GLOBAL", function) in found and self._bytes_left > 0:
                self._bytes_left -= _size_of(code)
                names = constant_names(code, function)
                found |= {(operation, name): None for name in names if name}
                if None not in names:
                    del found["LOAD_GLOBAL", function]
        return list(found)

    def _add_function(self, function: FunctionType) -> None:
        """Add the variables that a function holds: attributes, its closure, and default values."""
        self._add_owner(function, function.__globals__)
        code = function.__code__
        positional = reversed(code.co_varnames[: code.co_argcount])
        defaults = dict(zip(positional, reversed(function.__defaults__ or ()), strict=False))
        defaults |= function.__kwdefaults__ or {}
        defaults = {name: each for name, each in defaults.items() if type(each) not in SCALARS}
        for namespace in _Closure(function), defaults:
            for name in namespace:
                label = f"{name} in {function.__qualname__}"
                self._add(Variable(label, namespace, name, owner_id=id(function)))


def _size_of(code: CodeType) -> int:
    return len(code.co_code) + sum(_size_of(it) for it in code.co_consts if type(it) is CodeType)


def _is_of_program(name: str) -> bool:
    """Leave out special names, also those of enumerations such as ``_value2member_map_``."""
    return not (name.startswith(_NOT_VARIABLES) or name[:1] == name[-1:] == "_")


def _globals_of(kind: type) -> Mapping[str, Any]:
    return getattr(sys.modules.get(kind.__module__), "__dict__", {})


def _global(module: Mapping[str, Any], name: str) -> Variable:
    return Variable(f"{module.get('__name__', '')}.{name}", module, name, owner_id=id(module))


def _attribute(owner: Any, name: str) -> Variable:
    if type(owner) is ModuleType:
        return _global(vars(owner), name)
    return Variable(f"{owner.__name__}.{name}", vars(owner), name, owner_id=id(owner))


def _factories(kind: type) -> list[Variable]:
    """Return the default factories of a record, such as ``count().__next__``."""
    return [
        Variable(f"the default of {kind.__name__}.{name}", {name: factory}, name, owner_id=id(kind))
        for name, (_, factory) in declared_defaults(kind).items()
    ]


def _imported_as(name: str, module: Mapping[str, Any]) -> list[str]:
    """Return the modules that an absolute or relative import of a name may mean."""
    package = (module.get("__package__") or "").split(".")
    parents = [package[:length] for length in range(len(package) + 1)]
    names = [".".join(filter(None, [*parent, name])) for parent in parents]
    return [*names, name.partition(".")[0]]
