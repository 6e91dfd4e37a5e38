"""Checks that a Python caller's arguments match their annotations, also inside collections.

Only the caller checks. Logged calls, timers and inner calls are replicated, so they must run as
they were written, whatever the annotations say today.

An argument can have millions of items, and a Python function call for each would cost more than
encoding them. So the check works level by level: it collects all values that have one annotation,
and judges each of their classes once. The loops over the items are those of ``map`` and ``set``.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import typing
from collections import deque
from collections.abc import Callable, Collection, Mapping
from itertools import chain
from operator import itemgetter, methodcaller
from typing import Any, Final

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
            found = options[0].mismatch(same)
            if found and len(options) > 1:  # each value may match another alternative
                is_wrong = any(all(it.mismatch([each]) for it in options) for each in same)
                found = found if is_wrong else ""
            if found:
                return found
        return ""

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
        if self._kind is tuple:  # unless a part such as ``*Ts`` leaves the positions open
            return not any(repr(each).startswith("*") for each in self._arguments)
        has_values = issubclass(kind, dict) and len(self._arguments) == 2
        return has_values or (len(self._arguments) == 1 and issubclass(kind, _COLLECTIONS))

    @functools.cached_property
    def _parts(self) -> dict[Any, Expected]:
        """The annotations inside this one, by their position or by their key in a ``TypedDict``."""
        hints = hints_of(self._kind) if is_typed_dict(self._kind) else enumerate(self._arguments)
        return {key: Expected(hint) for key, hint in dict(hints).items() if hint is not ...}

    def mismatch(self, values: Collection[Any]) -> str:
        """Like ``Expected.mismatch``, for values of one class that ``inspects`` has chosen."""
        if self._kind is typing.Literal:
            is_known = all(map(self._arguments.__contains__, values))
            return "" if is_known else f"a value that is not in {type_text(self._hint)}"
        parts = self._parts
        if is_typed_dict(self._kind):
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

    def depends_on_values(self, arguments: Mapping[str, Any]) -> bool:
        """Return whether ``check`` can reject other arguments with the same names and classes."""
        return self._is_checked and not all(
            self._expected_of(name).allows_every(type(value)) for name, value in arguments.items()
        )

    def _expected_of(self, name: str) -> Expected:
        expected = self._expected
        return expected.get(self._former_names.get(name, name)) or expected["**"]

    @functools.cached_property
    def _expected(self) -> dict[str, Expected]:
        """By parameter. The key "**" stands for all other names."""
        hints, expected = hints_of(self._function), {"**": Expected(Any)}
        for name, parameter in signature_of(self._function).parameters.items():
            hint = hints.get(name, Any)
            if parameter.default is None and not Expected(hint).allows_every(type(None)):
                hint = typing.Optional[hint]  # noqa: UP045  (not every annotation has ``|``)
            is_rest = parameter.kind is inspect.Parameter.VAR_KEYWORD
            expected["**" if is_rest else name] = Expected(hint)
        return expected
