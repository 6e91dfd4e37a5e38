"""The commands and queries of a machine's class: names, former names and arguments.

A call may use the names of any release of the machine. It is sent and logged with the oldest names,
which members and clients of all releases understand.
"""

from __future__ import annotations

import contextlib
import inspect
import json
import typing
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any, Final
from uuid import UUID

import attrs

from consensus.codec import SCALARS, ClassTable, InvalidValue, Level, ValueCodec
from consensus.codec.corrections import release_of_values
from consensus.codec.kinds.modules import has_stable_commands
from consensus.codec.plain import has_json_types
from consensus.codec.state.sharing import is_mutable
from consensus.errors import InvalidCommand
from consensus.machines.overrides import MARK, is_method
from consensus.machines.signatures.encoding import Call, decode_call, encode_call
from consensus.machines.signatures.matching import AnnotatedArguments
from consensus.runtime import fast_paths
from consensus.runtime.annotations import (
    alternatives_of,
    complete_hints_of,
    members_of,
    signature_of,
    uncovered_hints_of,
)
from consensus.runtime.behaviours import HIDDEN_ARGUMENT_TYPES

BODY: Final = "_raftyard_body"
"""Attribute of a decorated method that holds itself and the undecorated function."""

_NOT_JSON: Final = (
    "arguments must be JSON: text, numbers of up to 4,300 digits, lists, and dictionaries with "
    "text as keys"
)
_READ_AS_WRITTEN: Final = SCALARS | {UUID}
_ANY_TYPE: Final = (object,)
_BY_NAME: Final = (inspect.Parameter.POSITIONAL_OR_KEYWORD, inspect.Parameter.KEYWORD_ONLY)
_VARIADIC: Final = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)


@attrs.frozen(slots=True)
class MethodMark:
    """The arguments of ``@command`` or ``@query``.

    Args:
        kind: "command" or "query".
        former_names: names in earlier releases, the oldest first.
        former_arguments: former names of arguments with the current ones, the oldest first.
        atomic: whether an exception undoes the command; None for the class's default.
    """

    kind: str
    former_names: tuple[str, ...] = ()
    former_arguments: Mapping[str, str] = attrs.field(factory=dict)
    atomic: bool | None = None

    def is_atomic(self, machine: Any) -> bool:
        """Return whether the command says ``atomic=True``, which its logged calls then repeat."""
        return bool(self._declared(machine))

    def is_undone(self, machine: Any, function: Any) -> bool:
        """Return whether an exception undoes the command ``function`` of the class ``machine``.

        Built-in machines in memory need no undo, because they validate before they change.
        """
        if (declared := self._declared(machine)) is not None:
            return bool(declared)
        is_in_memory = hasattr(machine, "_raftyard_writes_rows")
        return not (is_in_memory and has_stable_commands(function.__module__))

    def _declared(self, machine: Any) -> bool | None:
        return machine._raftyard_options.atomic if self.atomic is None else self.atomic


@attrs.frozen(slots=True)
class Method:
    """One command or query of a machine's class."""

    name: str
    mark: MethodMark
    function: Callable[..., Any]
    signature: inspect.Signature
    types: Mapping[str, tuple[type, ...]]
    """Types that are checked, by argument."""
    hidden_types: Mapping[str, tuple[type, ...]]
    """Further types, which a member of the class hides from Python, as a method ``list`` does.

    Release 0.7 has not checked them, so a log or a pending timer can contradict them.
    """
    annotated: AnnotatedArguments = attrs.field(eq=False)
    """All annotations, which callers check. ``types`` also applies to logged calls and timers."""
    required: frozenset[str]
    by_name: frozenset[str]
    by_position: tuple[str, ...]
    body: Callable[..., Any]
    """``function`` without the check for direct calls, unless another decorator wraps that."""
    atomic: bool
    is_undone: bool
    codec: ValueCodec
    dropped_arguments: frozenset[str]
    """Logged calls may have these arguments, which are ignored."""
    _defaults: dict[str, str | None] = attrs.field(factory=dict, init=False, eq=False)

    @classmethod
    def of(cls, owner: type, name: str, function: Callable[..., Any], codec: ValueCodec) -> Method:
        """Inspect a decorated method. If an annotation cannot be resolved, no type is checked.

        Raises:
            TypeError: the method is a coroutine or generator, or ``renamed_arguments`` is wrong.
        """
        mark: MethodMark = getattr(function, MARK)
        machine = owner.__name__
        decorated, body = getattr(function, BODY)
        undecorated = getattr(function, "__wrapped__", function)
        if inspect.iscoroutinefunction(undecorated) or inspect.isgeneratorfunction(undecorated):
            raise TypeError(
                f"{machine}.{name}: a {mark.kind} must be synchronous: no async, no yield"
            )
        signature = signature_of(function)
        for former, current in mark.former_arguments.items():
            if current not in signature.parameters or former in signature.parameters:
                raise TypeError(
                    f"{machine}.{name}: renamed_arguments maps former names to present ones, and "
                    f"{{{former!r}: {current!r}}} does not"
                )
        types = _checked_types(signature, complete_hints_of(function))
        all_types = _checked_types(signature, uncovered_hints_of(function))
        parameters = list(signature.parameters.values())[1:]
        parts = (each.partition(".") for each in _declared_names(owner, "__dropped__"))
        dropped = [
            each for command, _, each in parts if each and command in (name, *mark.former_names)
        ]
        return cls(
            name,
            mark,
            function,
            signature,
            types=types,
            hidden_types={each: kinds for each, kinds in all_types.items() if each not in types},
            annotated=AnnotatedArguments(function, mark.former_arguments),
            required=frozenset(
                each.name
                for each in parameters
                if each.default is each.empty and each.kind not in _VARIADIC
            ),
            by_name=frozenset(each.name for each in parameters if each.kind in _BY_NAME),
            by_position=tuple(
                each.name for each in parameters if each.kind is each.POSITIONAL_OR_KEYWORD
            ),
            body=body if decorated is function else function,
            atomic=mark.is_atomic(owner),
            is_undone=mark.is_undone(owner, body),
            codec=codec,
            dropped_arguments=frozenset(dropped) - signature.parameters.keys(),
        )

    @property
    def all_arguments(self) -> list[str]:
        """The names of all arguments, including former ones."""
        return [*list(self.signature.parameters)[1:], *self.mark.former_arguments]

    def name_arguments(self, args: tuple[Any, ...], named: dict[str, Any]) -> dict[str, Any]:
        """Return the positional and named arguments of a call by name.

        Raises:
            InvalidCommand: there are too many, or one is given twice.
        """
        arguments = dict(zip(self.by_position, args, strict=False), **named)
        if len(arguments) == len(args) + len(named):
            return arguments
        try:
            self.signature.bind(None, *args, **named)
        except TypeError as error:
            raise InvalidCommand(str(error)) from None
        raise InvalidCommand("arguments are logged by name: *args and / are not supported")

    def current_arguments(
        self, arguments: dict[str, Any], unchecked: Collection[str] = (), *, is_logged: bool = False
    ) -> dict[str, Any]:
        """Return the arguments of a call by their current names.

        The types of the arguments ``unchecked`` are accepted: defaults often have other ones.

        Raises:
            InvalidCommand: they do not match the signature.
        """
        former = self.mark.former_arguments
        if former:
            unchecked = [former.get(name, name) for name in unchecked]
            names = [former.get(name, name) for name in arguments]
            twice = next((name for name in names if names.count(name) > 1), None)
            if twice is not None:
                raise InvalidCommand(f"{twice!r} is given twice, by a former name too")
            arguments = dict(zip(names, arguments.values(), strict=True))
        if not self.required <= set(arguments) <= self.by_name:
            try:
                self.signature.bind(None, **arguments)
            except TypeError as error:
                raise InvalidCommand(str(error)) from None
        types = self.types
        if (
            self.hidden_types
            and not is_logged
            and HIDDEN_ARGUMENT_TYPES.applies_in(release_of_values())
        ):
            types = {**types, **self.hidden_types}
        for name, value in arguments.items():
            expected = types.get(name)
            if expected is None or type(value) in expected or name in unchecked:
                continue
            if type(value) is bool or not isinstance(value, expected):
                names = ["null" if kind is type(None) else kind.__name__ for kind in expected]
                raise InvalidCommand(
                    f"{name!r} must be {' or '.join(names)}, not {type(value).__name__}"
                )
        return arguments

    def oldest_names(self, arguments: dict[str, Any]) -> Call:
        """Return a call of this method with the names that all releases know."""
        mark = self.mark
        if mark.former_arguments:
            oldest = {current: name for name, current in reversed([*mark.former_arguments.items()])}
            arguments = {oldest.get(name, name): value for name, value in arguments.items()}
        return Call(mark.former_names[0] if mark.former_names else self.name, arguments)

    def logged_call(self, arguments: dict[str, Any]) -> Call:
        """Return a checked call of this command with its defaults, which a release may change."""
        call = self.oldest_names(arguments)
        call.checked, call.atomic = True, self.atomic
        if len(self.by_name) > len(self.required):
            omitted = sorted(self.by_name.difference(arguments))
            texts = {name: text for name in omitted if (text := self._default_text(name))}
            call.defaults = self.oldest_names(texts).arguments
        return call

    def with_defaults(self, arguments: dict[str, Any], logged: Mapping[str, str]) -> dict[str, Any]:
        """Return the arguments of a logged call together with its logged defaults."""
        arguments, former = dict(arguments), self.mark.former_arguments
        for logged_name, text in logged.items():
            name = former.get(logged_name, logged_name)
            if name not in self.by_name or logged_name in arguments:
                continue
            # An unchanged default keeps its identity, unless the command could modify it.
            default = self.signature.parameters[name].default
            if is_mutable(default, self.codec) or text != self._default_text(name):
                with contextlib.suppress(InvalidValue, ValueError, AttributeError):
                    arguments[logged_name] = self.codec.loads(text)
        return arguments

    def _default_text(self, name: str) -> str | None:
        if name not in self._defaults:
            try:
                codec = self.codec.at_level(Level.TAGGED_2)  # an ordinary object keeps its identity
                self._defaults[name] = codec.dumps(self.signature.parameters[name].default)
            except TypeError, ValueError:  # such as a sentinel object
                self._defaults[name] = None
        return self._defaults[name]


def matches_types(value: Any, names: Collection[str]) -> bool:
    """Return whether ``Method.current_arguments`` accepts a value for types with these names."""
    kinds = [bool] if type(value) is bool else type(value).__mro__
    return any(kind.__name__ in names for kind in kinds)


class MethodTable:
    """All commands and queries of one class, by current and former names.

    Args:
        machine: the class.
        json_only: refuse arguments of other types than those of JSON.

    Raises:
        TypeError: a decorated method cannot be called, or a former name is ambiguous.
    """

    def __init__(self, machine: type, *, json_only: bool = False) -> None:
        self.machine = machine
        self.dropped = _declared_names(machine, "__dropped__")
        """Removed attributes, commands and classes, and after a dot their parts."""
        self.not_state = _declared_names(machine, "__not_state__")
        """The variables that get no warning although snapshots omit them."""
        classes = ClassTable(machine)
        self.codec = ValueCodec(classes)
        """For logged calls, results, events, and the state of a class without overrides."""
        self._strict_codec = ValueCodec(classes, strict=True)
        """For received calls, which are refused if a record has an unknown field."""
        self.compatible_codec = ValueCodec(classes, exact=False)
        """For the state of a class whose own ``restore`` parses the snapshot."""
        self.lenient_codec = ValueCodec(classes, exact=False, keeps_supported=True)
        """For the state of a class with its own ``load_state``."""
        self._json_only = json_only
        self._machine = machine.__name__
        self._methods = {
            name: Method.of(machine, name, function, self.codec)
            for name, function in members_of(machine).items()
            if is_method(function) and hasattr(function, MARK)
        }
        self._by_any_name = dict(self._methods)
        for method in self:
            for former in method.mark.former_names:
                other = self._by_any_name.setdefault(former, method)
                if other is not method:
                    raise TypeError(
                        f"{self._machine}.{method.name} was renamed from {former!r}, and that is "
                        f"{self._machine}.{other.name} too: calls in the log would be ambiguous"
                    )

    def __iter__(self) -> Iterator[Method]:
        return iter(self._methods.values())

    def get(self, name: str) -> Method | None:
        """Return a method by its current name or a former one."""
        return self._by_any_name.get(name)

    def encode(self, method: str, arguments: dict[str, Any]) -> bytes:
        """Return a call as bytes; raise ``TypeError`` if it is wrong.

        It is plain JSON if the method then receives what its annotations allow.
        """
        try:
            resolved, arguments = self.resolve(Call(method, arguments))
        except InvalidCommand as error:
            raise TypeError(str(error)) from None
        call = resolved.oldest_names(arguments)
        try:
            plain = encode_call(call.method, call.arguments)
            if not self._json_only:
                is_json = has_json_types(arguments)
                resolved.annotated.check(arguments if is_json else json.loads(plain)["args"])
            return plain
        except TypeError:
            if self._json_only:
                raise
        except ValueError, RecursionError:  # a huge integer, or a value that contains itself
            if self._json_only:
                raise TypeError(_NOT_JSON) from None
        try:
            resolved.annotated.check(arguments)
        except InvalidCommand as error:
            raise TypeError(f"{self._machine}.{resolved.name}: {error}") from None
        return call.encode(self.codec)

    def prepare(self, command: bytes, *, is_own: bool = False) -> bytes:
        """Return a received command as it is logged.

        ``is_own`` says that this table has encoded the command, which thus has no short names.

        Raises:
            InvalidCommand: ``resolve`` would refuse the logged call.
        """
        received = decode_call(command)
        received.check_depth(release_of_values())
        received.defaults, received.checked = None, False
        method, arguments = self.resolve(received, "command")
        call = method.logged_call(arguments)
        call.encode_result = received.encode_result
        call.encode_exception = received.encode_exception
        # The log has the usual names of classes, so a call with a short one is encoded again.
        has_short_names = not is_own and bool(self.codec.classes.short_names)
        if call.arguments.keys() == received.arguments.keys() and not has_short_names:
            call.arguments_text = received.arguments_text
        if call.arguments_text or not received.tagged_text:
            return call.encode(None)
        try:
            call.arguments_text = received.arguments_text = call.encode_arguments(self.codec)
        except TypeError as error:
            raise InvalidCommand(f"{self._machine}.{method.name}: {error}") from None
        logged = call.encode(None)
        if call.defaults or received.encode(None) != command:
            self.resolve(decode_call(logged))  # these are not the values that were checked above
        return logged

    def prepare_arguments(self, method: Method, arguments: dict[str, Any]) -> bytes:
        """Like ``prepare``, for a command whose arguments are not encoded yet.

        The log has the arguments as a member would write them after reading them. Reading can
        change or reject a record, so it is skipped only for types that it is known to preserve.

        Raises:
            TypeError: an argument has an unsupported type.
        """
        if (
            fast_paths.ENABLED
            and _READ_AS_WRITTEN.issuperset(map(type, (*arguments, *arguments.values())))
            and method.by_name.issuperset(arguments)
            and not self._json_only
        ):
            return self._prepare_unread(method, arguments)
        # Each member prepares a timer's call, so the names that it has read must not matter.
        return self.prepare(method.oldest_names(arguments).encode(self.codec), is_own=True)

    def _prepare_unread(self, method: Method, arguments: dict[str, Any]) -> bytes:
        _, arguments = self.resolve(Call(method.name, arguments), "command")
        return method.logged_call(arguments).encode(self.codec)

    def resolve(self, call: Call, kind: str | None = None) -> tuple[Method, dict[str, Any]]:
        """Return the method that a call names, and the arguments by their current names.

        Args:
            call: the call.
            kind: "command" or "query" if the method must be one.

        Raises:
            InvalidCommand: the class has no such method, or the arguments do not match it.
        """
        method = self._by_any_name.get(call.method)
        if method is None:
            names = ", ".join(sorted(self._methods))
            raise InvalidCommand(f"{self._machine} has no method {call.method!r}; it has: {names}")
        try:
            if call.tagged_text and self._json_only:
                # Emulated old behaviour: release 0.2.0 logged calls with huge integers as checked,
                # but no member applied them.
                call.checked = False
                raise InvalidCommand(_NOT_JSON)
            codec = self.codec if call.checked else self._strict_codec
            arguments = call.decode_values(codec) if call.tagged_text else call.arguments
            if method.dropped_arguments and call.checked:
                arguments = {
                    k: v for k, v in arguments.items() if k not in method.dropped_arguments
                }
            if call.defaults:
                arguments = method.with_defaults(arguments, call.defaults)
            defaults = call.defaults or ()
            arguments = method.current_arguments(arguments, defaults, is_logged=call.checked)
        except InvalidCommand as error:
            raise InvalidCommand(f"{self._machine}.{method.name}: {error}") from None
        if kind is not None and method.mark.kind != kind:
            raise InvalidCommand(f"{call.method!r} is a {method.mark.kind}, not a {kind}")
        return method, arguments


def _checked_types(
    signature: inspect.Signature, hints: Mapping[str, Any]
) -> dict[str, tuple[type, ...]]:
    types = {name: _json_types(hints.get(name)) for name in signature.parameters}
    return {name: kinds for name, kinds in types.items() if kinds != _ANY_TYPE}


def _json_types(annotation: Any) -> tuple[type, ...]:
    """Return the types of JSON values that an annotation allows; ``_ANY_TYPE`` if unknown."""
    if annotation is float:
        return (float, int)
    if annotation in (bool, int, str, list, dict, type(None)):
        return (annotation,)
    origin = typing.get_origin(annotation)
    if origin in (list, dict):
        return (origin,)
    if len(alternatives := alternatives_of(annotation)) > 1:
        parts = [_json_types(part) for part in alternatives]
        return _ANY_TYPE if _ANY_TYPE in parts else tuple(kind for part in parts for kind in part)
    return _ANY_TYPE


def _declared_names(machine: type, attribute: str) -> frozenset[str]:
    """Return the names in a class attribute such as ``__dropped__``.

    Raises:
        TypeError: the declaration is not a collection of names.
    """
    declared = getattr(machine, attribute, ())
    is_collection = isinstance(declared, tuple | list | set | frozenset)
    if not is_collection or not all(isinstance(name, str) for name in declared):
        raise TypeError(f'{machine.__name__}.{attribute} is a list of names, as ["Person.mail"] is')
    return frozenset(declared)
