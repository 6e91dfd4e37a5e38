"""Checks that a Python caller's arguments match their annotations, also inside collections.

Only the caller checks. Logged calls, timers and inner calls are replicated, so they must run as
they were written, whatever the annotations say today.

An argument can have millions of items, and a Python function call for each would cost more than
encoding them. So the check works level by level: it collects all values that have one annotation,
and judges each of their classes once. The loops over the items are those of ``map`` and ``set``.
"""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import inspect
import typing
from collections import deque
from collections.abc import Callable, Collection, Mapping
from itertools import chain
from operator import itemgetter, methodcaller
from typing import Any, Final

import attrs

from consensus.codec import SCALARS
from consensus.codec.kinds.models import generic_origin, only_validates
from consensus.codec.kinds.modules import has_stable_commands
from consensus.errors import InvalidCommand
from consensus.runtime.annotations import (
    alternatives_of,
    hints_of,
    is_typed_dict,
    signature_of,
    type_text,
    unaliased,
    with_arguments,
)

_PROMOTED: Final[dict[type, tuple[type, ...]]] = {
    float: (float, int),
    complex: (complex, float, int),
    bytes: (bytes, bytearray),
}
_COLLECTIONS: Final = (list, tuple, set, frozenset, deque, dict, str)
"""Only these are iterated. Reading another iterable could consume it."""
_STANDARD_MODULES: Final = ("builtins", "collections", "collections.abc")
"""The parameters of another generic class need not describe its items."""
_values_of: Final = methodcaller("values")


class Expected:
    """The values that an annotation allows.

    The parts of the annotation are read when a value reaches them, because an alias or a
    ``TypedDict`` can contain itself.
    """

    def __init__(self, hint: Any) -> None:
        self.hint = hint
        self._options = [*map(_Option, flat_alternatives(hint))]
        self._by_class: dict[type, list[_Option] | None] = {}

    def allows_every(self, kind: type) -> bool:
        """Return whether each value of a class matches, whatever it contains."""
        return self._options_for(kind) is None

    def mismatch(self, values: Collection[Any]) -> str:
        """Describe a value that does not match, without quoting it; return "" if all match."""
        kinds = {*map(type, values)}
        for kind in kinds:
            options = self._options_for(kind)
            if options is None:
                continue
            if not options:
                return f"{kind.__name__} in place of {type_text(self.hint)}"
            same = values if len(kinds) == 1 else [each for each in values if type(each) is kind]
            if len(same) > 1:  # otherwise shared or cyclic lists would multiply at each level
                same = [*dict(zip(map(id, same), same, strict=True)).values()]
            # Each value may match another alternative. No alternative inspects a value twice,
            # because that would double the time at each level of a tree.
            for part in [same] if len(options) == 1 else ([each] for each in same):
                found = options[0].mismatch(part)
                if found and all(other.mismatch(part) for other in options[1:]):
                    return found
        return ""

    def quick_test(self, kind: type) -> Callable[[Any], bool] | None:
        """Return a test that most matching lists or scalars pass; None if all of a class match."""
        options = self._options_for(kind)
        return options[0].quick_test() if options else None

    def _options_for(self, kind: type) -> list[_Option] | None:
        """Return the alternatives that must inspect a value of a class; None if it just matches."""
        if kind not in self._by_class:
            options = [each for each in self._options if each.allows(kind)]
            is_decided = any(not each.inspects(kind) for each in options)
            self._by_class[kind] = None if is_decided else options
        return self._by_class[kind]


class _Option:
    """An annotation that is not a union."""

    def __init__(self, hint: Any) -> None:
        self._hint = hint
        self._kind: Any = typing.get_origin(hint) or hint
        self._arguments = typing.get_args(hint)

    def allows(self, kind: type) -> bool:
        """Return False only if no value of a class matches."""
        expected = self._kind
        if expected is typing.Literal:
            return any(issubclass(kind, type(each)) for each in self._arguments)
        if is_typed_dict(expected):
            return issubclass(kind, dict)
        if not isinstance(expected, type) or expected is Any or only_validates(expected):
            return True
        if getattr(expected, "_is_protocol", False):
            return True
        with contextlib.suppress(Exception):  # a metaclass can refuse the question
            return issubclass(kind, _PROMOTED.get(expected) or generic_origin(expected) or expected)
        return True

    def inspects(self, kind: type) -> bool:
        """Return whether it depends on the value whether one of an allowed class matches."""
        if self._kind is typing.Literal or is_typed_dict(self._kind):
            return True
        if getattr(self._kind, "__module__", "") not in _STANDARD_MODULES or not self._arguments:
            return False
        if self._kind is tuple:
            return not any(map(is_unpacked, self._arguments))
        has_values = issubclass(kind, dict) and len(self._arguments) == 2
        return has_values or (len(self._arguments) == 1 and issubclass(kind, _COLLECTIONS))

    @functools.cached_property
    def _parts(self) -> dict[Any, Expected]:
        """The annotations inside this one, by their position or by their key in a ``TypedDict``."""
        hints: list[tuple[Any, Any]] = [*enumerate(self._arguments)]
        if is_typed_dict(self._kind):  # a tag rules it out before any subtree is inspected
            hints = [*field_hints(self._hint).items()]
            hints.sort(key=lambda item: typing.get_origin(item[1]) is not typing.Literal)
        return {key: Expected(hint) for key, hint in hints if hint is not ...}

    def quick_test(self) -> Callable[[Any], bool]:
        """Do the work of ``Expected.quick_test`` for a ``Literal`` or a collection of items."""
        if self._kind is typing.Literal:
            return self._arguments.__contains__
        scalars: Collection[Any] = SCALARS
        are_allowed = {*filter(self._parts[0].allows_every, scalars)}.issuperset
        return lambda items: are_allowed(map(type, items))

    def mismatch(self, values: Collection[Any]) -> str:
        """Like ``Expected.mismatch``, for values of one class that ``inspects`` has chosen."""
        if self._kind is typing.Literal:
            is_known = all(map(self._arguments.__contains__, values))
            return "" if is_known else f"a value that is not in {type_text(self._hint)}"
        parts = self._parts
        if is_typed_dict(self._kind):
            for key in required_keys(self._kind):
                if not all(key in each for each in values):
                    return f"a dict without {key!r} in place of {type_text(self._hint)}"
            columns = ([each[key] for each in values if key in each] for key in parts)
        elif self._kind is tuple and ... not in self._arguments:
            if lengths := {*map(len, values)} - {len(parts)}:
                return f"a tuple of length {min(lengths)} in place of {type_text(self._hint)}"
            columns = ([*map(itemgetter(place), values)] for place in parts)
        else:  # the items or keys, and then the values of a mapping
            sources = values, map(_values_of, values)
            columns = ([*chain.from_iterable(each)] for each in sources)
        found = map(Expected.mismatch, parts.values(), columns)
        return next(filter(None, found), "")


def flat_alternatives(hint: Any) -> list[Any]:
    """Return the alternatives of an annotation, with those of the aliases in it."""
    seen, flat = [hint], []
    for each in seen:  # it grows with the unions; ``type A = int | A`` adds nothing new
        if len(parts := alternatives_of(meaning := unaliased(each))) > 1:
            seen += [part for part in parts if part not in seen]
        else:
            flat.append(meaning)
    return flat


def is_unpacked(hint: Any) -> bool:
    """Return whether an annotation stands for several values, as ``*Ts`` and ``Unpack`` do."""
    return getattr(hint, "__unpacked__", False) is True or _form_of(hint) == "Unpack"


def _form_of(hint: Any) -> str:
    """Return a name such as "ReadOnly", which ``typing`` and its backport both define."""
    return getattr(typing.get_origin(hint), "_name", "")


def _with_default(hint: Any, parameter: inspect.Parameter) -> Any:
    """Return an annotation that allows None if that is the default."""
    if parameter.default is None and not Expected(hint).allows_every(type(None)):
        return typing.Optional[hint]  # noqa: UP045  (not every annotation has ``|``)
    return hint


@functools.lru_cache(maxsize=1024)
def field_hints(annotation: Any) -> Mapping[str, Any]:
    """Return a record's annotations by the names in its constructor.

    In ``Box[UUID]``, a field ``T`` is a UUID.
    """
    kind = typing.get_origin(annotation) or annotation
    given = dict(
        zip(getattr(kind, "__parameters__", ()), typing.get_args(annotation), strict=False)
    )
    aliases = {each.name: each.alias for each in attrs.fields(kind)} if attrs.has(kind) else {}
    hints = {}
    for name, hint in hints_of(kind).items():
        inner = hint.type if isinstance(hint, dataclasses.InitVar) else hint
        if _form_of(hint) in ("Final", "ReadOnly"):
            (inner,) = typing.get_args(hint)
        hints[aliases.get(name, name)] = with_arguments(inner, given)
    with contextlib.suppress(ValueError, TypeError):  # a ``TypedDict`` has no signature
        for name, parameter in signature_of(kind).parameters.items():
            hints[name] = _with_default(hints.get(name, Any), parameter)
    return hints


@functools.lru_cache(maxsize=1024)
def required_keys(kind: Any) -> list[str]:
    """Return the keys that a ``TypedDict`` certainly requires.

    Its own ``__required_keys__`` overlooks ``NotRequired`` in an annotation that is a string.
    """
    try:
        hints = typing.get_type_hints(kind, include_extras=True)
    except Exception:  # an annotation can be any expression
        return []
    return [key for key in hints if key in kind.__required_keys__ and not _is_optional(hints[key])]


def _is_optional(hint: Any) -> bool:
    return _form_of(hint) == "NotRequired" or any(map(_is_optional, typing.get_args(hint)))


class AnnotatedArguments:
    """The annotations of one method. They are read at its first call, when all classes exist."""

    def __init__(self, function: Callable[..., Any], former_names: Mapping[str, str]) -> None:
        self._function = function
        self._former_names = former_names
        # A built-in state machine checks its arguments itself.
        self._is_checked = not has_stable_commands(function.__module__)

    def hint(self, name: str) -> Any:
        """Return the annotation of an argument, by its current name or a former one."""
        return self._expected_of(name).hint

    def check(self, arguments: Mapping[str, Any]) -> None:
        """Raise ``InvalidCommand`` for an argument that does not match. It quotes no value."""
        for name, value in arguments.items() if self._is_checked else ():
            expected = self._expected_of(name)
            if expected.allows_every(type(value)):
                continue
            try:
                found = expected.mismatch([value])
            except RecursionError:  # it contains itself, and the codec decides about that
                continue
            if found:
                raise InvalidCommand(
                    f"{name!r} must be {type_text(expected.hint)}, but the call has {found}. "
                    "Convert the value, or correct the annotation"
                )

    def quick_tests(self, arguments: Mapping[str, Any]) -> list[tuple[int, Callable[[Any], bool]]]:
        """Return tests, by position, for lists and scalars with the classes of checked arguments.

        Values that pass all tests need no ``check``.
        """
        return [
            (place, test)
            for place, (name, value) in enumerate(arguments.items() if self._is_checked else ())
            if (test := self._expected_of(name).quick_test(type(value)))
        ]

    def _expected_of(self, name: str) -> Expected:
        expected = self._expected
        return expected.get(self._former_names.get(name, name)) or expected["**"]

    @functools.cached_property
    def _expected(self) -> dict[str, Expected]:
        """By parameter. The key "**" stands for all other names."""
        hints, expected = hints_of(self._function), {"**": Expected(Any)}
        for name, parameter in signature_of(self._function).parameters.items():
            hint = _with_default(hints.get(name, Any), parameter)
            if parameter.kind is not parameter.VAR_KEYWORD:
                expected[name] = Expected(hint)
            elif is_unpacked(hint) and is_typed_dict(fields := typing.get_args(hint)[0]):
                expected |= {key: Expected(each) for key, each in field_hints(fields).items()}
            else:
                expected["**"] = Expected(hint)
        return expected
