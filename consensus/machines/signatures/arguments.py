"""Converts JSON arguments to the types with which a method's parameters are annotated.

The member that receives a call from HTTP or the command line converts it once. The call is then
logged like that of a Python caller, so no member converts when it applies the log.

Conversion never alters a value. If the annotated type cannot hold what the caller has written, such
as 19.99 in a subclass of ``int``, the call is rejected.
"""

from __future__ import annotations

import ast
import base64
import enum
import functools
import inspect
import ipaddress
import json
import math
import sys
import types
import typing
from collections import Counter, abc, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Context, Decimal
from fractions import Fraction
from pathlib import Path, PurePath, PurePosixPath
from typing import Any, Final
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs

from consensus.codec.kinds import models, records
from consensus.errors import InvalidCommand
from consensus.machines.signatures import iso_times
from consensus.machines.signatures.matching import (
    field_hints,
    flat_alternatives,
    is_unpacked,
    required_keys,
)
from consensus.machines.signatures.signatures import Method
from consensus.runtime.annotations import (
    hints_of,
    is_typed_dict,
    signature_of,
    standard_types,
    type_text,
    unaliased,
)

FLOAT_DIGITS_MAX: Final = 15
"""A number with more digits may have been rounded when its JSON was parsed."""
FRACTION_CHARACTERS_MAX: Final = 20_000
"""Python computes the denominator of "0.333" before it applies its own limit on digits."""

_ROUNDED: Final = "pass so many digits as text"
_UNTRAPPED: Final = Context(traps=[])
"""With it, a number whose exponent is too large for a ``Decimal`` is NaN, and not an error."""
_JSON_TYPES: Final = (type(None), bool, int, str)
_BASES: Final = (str, int, float, dict, list)
_WORDS: Final = {"true": True, "false": False, "none": None}
_LISTS: Final[dict[Any, Callable[[list[Any]], Any]]] = {
    **dict.fromkeys((list, abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable), list),
    **dict.fromkeys((set, abc.Set, abc.MutableSet), set),
    frozenset: frozenset,
    deque: deque,
    tuple: tuple,
}


def _decimal(value: str | float) -> Decimal:
    number = Decimal(str(value))
    if type(value) is float and len(number.as_tuple().digits) > FLOAT_DIGITS_MAX:
        raise ValueError(_ROUNDED)
    if not number.is_finite():
        raise ValueError("it is not finite")
    return number


def _fraction(value: str | float) -> Fraction:
    if type(value) is str and len(value) > FRACTION_CHARACTERS_MAX:
        raise ValueError(f"it has more than {FRACTION_CHARACTERS_MAX} characters")
    if type(value) is str and "e" in value.lower():  # a large exponent would take hours
        raise ValueError('write it without an exponent, as "1/3" or "0.25"')
    return Fraction(_decimal(value) if type(value) is float else value)


def _literal(text: str) -> Any:
    """Return the value of a word that JSON lacks, such as ``True`` or ``.5``; else the text."""
    if text.lower() in _WORDS:
        return _WORDS[text.lower()]
    for kind in (int, float):
        with suppress(ValueError, OverflowError):
            if math.isfinite(number := kind(text)):
                return number
    return text


def _bytes(value: str | dict[str, str]) -> bytes:
    if isinstance(value, str):
        return value.encode()
    if value.keys() != {"base64"}:
        raise ValueError('the object must have only the key "base64"')
    return base64.b64decode(value["base64"], validate=True)


def _timedelta(seconds: float) -> timedelta:
    if (duration := timedelta(seconds=seconds)).total_seconds() != seconds:
        raise ValueError(iso_times.TOO_PRECISE)
    return duration


_FROM_TEXT: Final = (
    *(UUID, Path, PurePosixPath),
    *(ipaddress.IPv4Address, ipaddress.IPv4Network, ipaddress.IPv6Address, ipaddress.IPv6Network),
)
_SCALARS: Final[dict[Any, tuple[tuple[type, ...], Callable[[Any], Any]]]] = {
    **{kind: ((kind,), lambda value: value) for kind in _JSON_TYPES},
    **{kind: ((str,), kind) for kind in _FROM_TEXT},
    float: ((float, int), lambda value: value),
    Decimal: ((str, int, float), _decimal),
    Fraction: ((str, int, float), _fraction),
    date: ((str,), iso_times.parse_date),
    time: ((str,), iso_times.parse_time),
    datetime: ((str,), iso_times.parse_datetime),
    ZoneInfo: ((str,), iso_times.parse_zone),
    timedelta: ((int, float), _timedelta),
    bytes: ((str, dict), _bytes),
    bytearray: ((str, dict), lambda value: bytearray(_bytes(value))),
}
"""The JSON types from which each type is made, and the function that makes it."""


class _Mismatch(ValueError):
    """A value does not fit its annotation. The message names the place."""


@attrs.frozen(slots=False)
class Converter:
    """Converts the arguments of one call.

    Args:
        spellings: None unless a person has typed the values; see ``parse_arguments``. The
            annotation then decides what was meant: ``0.10`` keeps its digits as a ``Decimal``,
            ``7`` or ``[a] b`` can be a ``str``, and ``True`` a ``bool``.
        source: the JSON from which the arguments were parsed, with all digits of its numbers.
        keeps_objects: pass each JSON object as a ``dict``, as callers ask before
            ``CONVERTED_JSON``.
    """

    spellings: Mapping[str, str] | None = None
    source: bytes | bytearray = b""
    keeps_objects: bool = False
    _tried: dict[int, list[tuple[Any, ...]]] = attrs.field(factory=dict, init=False, eq=False)
    """For the ``id`` of a list or an object: the value, alternatives, and their outcome."""

    def arguments(self, method: Method, arguments: Mapping[str, Any]) -> dict[str, Any]:
        """Return the converted JSON arguments of a call, by the names that the caller has used.

        Raises:
            InvalidCommand: an argument cannot be converted.
        """
        hints = {name: method.annotated.hint(name) for name in arguments}
        return self.by_hints(method.name, hints, arguments)

    def by_hints(
        self, method: str, hints: Mapping[str, Any], arguments: Mapping[str, Any]
    ) -> dict[str, Any]:
        """Do the work of ``arguments`` with only the name and the annotations of a method."""
        convert = self._convert if self.spellings is None else self._typed
        try:
            return {
                name: convert(value, hints.get(name, Any), name)
                for name, value in arguments.items()
            }
        except _Mismatch as error:
            raise InvalidCommand(f"{method}: {error}") from None

    def _typed(self, value: Any, annotation: Any, name: str) -> Any:
        """Convert a typed value as JSON if that fits the annotation, and otherwise as text."""
        spelling = (self.spellings or {}).get(name)
        is_text = any(map(_is_text, flat_alternatives(annotation)))
        if type(value) is str and spelling is not None and not is_text:
            raise _Mismatch(
                f"the value of {name} is not valid JSON. Protect JSON from the shell, as in "
                f"{name}='{{\"a\": 1}}', or quote it as text, as in {name}='\"[a]\"'"
            )
        try:
            converted = self._convert(value, annotation, name)
        except _Mismatch:
            with suppress(_Mismatch):
                if spelling is not None and (is_text or type(value) in (int, float, bool)):
                    return self._convert(spelling, annotation, name)
                if type(value) is str:
                    return self._convert(_literal(value), annotation, name)
            raise
        if spelling is None or type(converted) is not Decimal:
            return converted
        return self._convert(spelling, annotation, name)

    @functools.cached_property
    def _rounded(self) -> set[float]:
        """Few calls need these floats, so their JSON is parsed a second time."""
        return rounded_floats(self.source, *(self.spellings or {}).values())

    def _convert(self, value: Any, annotation: Any, place: str) -> Any:
        if annotation in (Any, type(value)) or (self.keeps_objects and type(value) is dict):
            return value
        try:
            return self._build(value, unaliased(annotation), place)
        except _Mismatch, MemoryError:
            raise
        except Exception as error:  # constructors and validators raise anything
            reason = (
                " ".join(str(error).split()) if isinstance(error, ValueError | TypeError) else ""
            )
            detail = f": {reason:.300}" if reason else ""
            raise _Mismatch(f"{place!r} must be {type_text(annotation)}{detail}") from None

    def _build(self, value: Any, annotation: Any, place: str) -> Any:
        kind, parts = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
        if kind in (typing.Union, types.UnionType):
            return self._one_of(value, annotation, place)
        if (choices := choices_of(annotation)) is not None:
            is_listed = any(type(each) is type(value) and each == value for each in parts)
            return value if is_listed else _choice(value, choices, kind)
        if not isinstance(kind, type):
            return value  # such an annotation names no class to create
        if kind in (Decimal, Fraction) and type(value) is float and value in self._rounded:
            raise ValueError(_ROUNDED)
        if kind in _SCALARS:
            accepted, convert = _SCALARS[kind]
            return convert(_expect(value, *accepted))
        if kind in _LISTS:
            return _LISTS[kind](self._items(value, kind, parts, place))
        if kind in (dict, abc.Mapping, abc.MutableMapping):
            keys, values, *_ = (*parts, Any, Any)
            return self._mapping(value, keys, values, place)
        if kind in (Any, object) or kind.__module__ == "collections.abc":
            return value
        if models.is_model(kind):
            return self._model(value, annotation)
        if records.is_value_class(kind) or models.is_struct(kind) or is_typed_dict(kind):
            return self._record(value, annotation, place)
        if getattr(kind, "_is_protocol", False):
            return value
        if base := next((each for each in _BASES if issubclass(kind, each)), None):
            return self._subclass(value, annotation, base, place)
        if isinstance(value, kind):
            return value
        if models.is_wrapper(kind) or models.is_core_url(kind):
            return kind(self._build(value, bytes if kind.__name__ == "SecretBytes" else str, place))
        if models.only_validates(kind):
            return sys.modules["pydantic"].TypeAdapter(kind).validate_python(value)
        raise TypeError("JSON cannot be converted to this class; call the method from Python")

    def _subclass(self, value: Any, annotation: Any, base: Any, place: str) -> Any:
        """Require a value of the base class first, because ``int`` and ``str`` accept anything."""
        kind, parts = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
        if kind is Counter and parts:
            parts += (int,)
        is_standard = kind.__module__ == "collections"
        plain = self._build(value, base[parts] if parts and is_standard else base, place)
        if base is float and float(plain) != plain:
            raise ValueError("a float cannot hold so many digits")
        return defaultdict(None, plain) if kind is defaultdict else kind(plain)

    def _model(self, value: Any, annotation: Any) -> Any:
        """Let pydantic validate a model. It cannot know that a number has been rounded."""
        model = annotation.model_validate(value)
        if self._rounded:
            rounded = {
                Decimal(repr(each)) for each in _leaves(value, float) if each in self._rounded
            }
            if rounded and not rounded.isdisjoint(_leaves(model.model_dump(), Decimal)):
                raise ValueError(_ROUNDED)
        return model

    def _mapping(self, value: Any, keys: Any, values: Any, place: str) -> Any:
        if keys in (str, Any) and _are_unchanged(_expect(value, dict).values(), values):
            return value
        mapping = {
            self._key(key, keys, f"a key of {place}"): self._field(each, values, place, key)
            for key, each in _expect(value, dict).items()
        }
        if len(mapping) < len(value):
            raise ValueError("two of its keys stand for the same value")
        return mapping

    def _field(self, value: Any, annotation: Any, place: str, key: str) -> Any:
        """Convert the value of a key. Each inner place repeats that key, so a long one is cut."""
        return self._convert(value, annotation, f"{place}.{key:.60}")

    def _key(self, key: str, annotation: Any, place: str) -> Any:
        """Convert the key of a JSON object. It is text, or else JSON, as in results."""
        try:
            converted = self._convert(key, annotation, place)
            is_base64 = type(converted) is bytes and key.startswith('{"base64":')
            return _bytes(json.loads(key)) if is_base64 else converted
        except _Mismatch as error:
            try:
                value = json.loads(key)
            except ValueError, RecursionError:
                raise error from None
        return Converter(source=key.encode())._convert(value, annotation, place)

    def _one_of(self, value: Any, union: Any, place: str) -> Any:
        """Keep a value whose own type is allowed; otherwise take the first type that fits.

        In a tree of records, each alternative converts the same children. Unless their outcomes
        are remembered, the time doubles with each level, and a short call blocks the member.
        """
        if type(value) in (annotations := flat_alternatives(union)):
            return value
        if type(value) not in (list, dict) or annotations[1:] == [type(None)]:
            return self._first_fit(value, annotations, place)
        tried = self._tried.setdefault(id(value), [])
        outcome = next((each for _, known, each in tried if known == annotations), None)
        if outcome is None:
            try:
                outcome = self._first_fit(value, annotations, place), None
            except ValueError as error:
                outcome = None, error
            tried.append((value, annotations, outcome))
        if outcome[1] is not None:
            raise outcome[1]
        return outcome[0]

    def _first_fit(self, value: Any, annotations: Sequence[Any], place: str) -> Any:
        """Begin with the value's own class, because a ``set`` would drop items of a list."""
        errors = []
        own = [each for each in annotations if _fits(type(value), typing.get_origin(each) or each)]
        for annotation in own + [each for each in annotations if each not in own]:
            try:
                return self._convert(value, annotation, place)
            except _Mismatch as error:
                errors.append(error)
        if len(annotations) == 2 and type(None) in annotations:
            raise errors[1 - annotations.index(type(None))]
        raise ValueError

    def _items(self, value: Any, kind: Any, parts: tuple[Any, ...], place: str) -> list[Any]:
        items: list[Any] = _expect(value, list)
        if any(map(is_unpacked, parts)) or (kind is not tuple and len(parts) > 1):
            return items  # the annotation does not say which item has which type
        if kind is not tuple or not parts or parts[-1] is ...:
            if not parts or _are_unchanged(items, parts[0]):
                return items
            parts = parts[:1] * len(items)
        if len(parts) != len(items):
            raise ValueError(f"it has {len(items)} items")
        return [
            self._convert(item, part, f"{place}[{number}]")
            for number, (item, part) in enumerate(zip(items, parts, strict=True))
        ]

    def _record(self, value: Any, annotation: Any, place: str) -> Any:
        """Call the constructor, so that defaults and validators apply."""
        kind = typing.get_origin(annotation) or annotation
        if issubclass(kind, tuple) and type(value) is list:
            value = dict(zip(kind._fields[: len(value)], value, strict=True))
        hints, given = field_hints(annotation), _expect(value, dict)
        for key in required_keys(kind) if is_typed_dict(kind) else ():
            if key not in given:
                raise ValueError(f"it lacks {key!r}")
        fields = {
            name: self._field(each, hints.get(name, Any), place, name)
            for name, each in given.items()
        }
        return kind(**fields)


def rounded_floats(*texts: str | bytes | bytearray) -> set[float]:
    """Return the floats that lose digits in parsing, as 0.1 from 0.10000000000000000001 does."""
    numbers: list[str] = []
    for text in texts:
        with suppress(ValueError, RecursionError):
            json.loads(text, parse_float=numbers.append)
    return {float(it) for it in numbers if Decimal(it, _UNTRAPPED) != Decimal(repr(float(it)))}


def _is_text(annotation: Any) -> bool:
    """Return whether an annotation takes any text as it is."""
    if typing.get_origin(annotation) is typing.Literal:
        return any(type(each) is str for each in typing.get_args(annotation))
    return isinstance(annotation, type) and issubclass(annotation, str | PurePath)


def _are_unchanged(values: Iterable[Any], annotation: Any) -> bool:
    """Return whether JSON values need no conversion. This is fast for long lists of scalars."""
    return annotation is Any or all(_fits(kind, annotation) for kind in {*map(type, values)})


def _fits(kind: type, annotation: Any) -> bool:
    """Return whether a class is the annotated one. JSON may write the float 1.0 as 1."""
    return kind is annotation or (kind, annotation) == (int, float)


def _leaves(value: Any, kind: type) -> Iterator[Any]:
    """Yield the values of one class in nested collections."""
    if type(value) is kind:
        yield value
    elif isinstance(value, dict | list | tuple | set | frozenset | deque):
        for each in value.values() if isinstance(value, dict) else value:
            yield from _leaves(each, kind)


def choices_of(annotation: Any) -> dict[Any, Any] | None:
    """Return the values of an enumeration or ``Literal`` by their JSON values, or None."""
    if isinstance(annotation, enum.EnumMeta):
        values: Any = annotation.__members__.values()
    elif typing.get_origin(annotation) is typing.Literal:
        values = typing.get_args(annotation)
    else:
        return None
    return {_json_of_choice(each): each for each in values}


def standard_annotation(text: str) -> Any:
    """Return the annotation for a ``type_text`` that has only standard types, and else None."""

    def build(node: ast.expr) -> Any:
        match node:
            case ast.Name("Any" | "object"):
                return Any
            case ast.Name(name):
                return standard_types()[name]
            case ast.Constant(value) if value in (None, ...):
                return value
            case ast.BinOp(left, ast.BitOr(), right):
                return build(left) | build(right)
            case ast.Subscript(kind, parts):
                return build(kind)[build(parts)]
            case ast.Tuple(items):
                return tuple(map(build, items))
        raise TypeError(text)

    try:
        return build(ast.parse(text, mode="eval").body)
    except KeyError, TypeError, SyntaxError:
        return None


def describe_method(method: Method) -> dict[str, Any]:
    """Return what a form needs to know about a method, as JSON."""
    hints = hints_of(method.function)
    parameters = []
    for name, parameter in method.signature.parameters.items():
        if name in method.by_name:
            choices = choices_of(unaliased(hints.get(name)))
            is_required = name in method.required
            parameters.append(
                {
                    "name": name,
                    "type": type_text(hints.get(name, Any)),
                    "required": is_required,
                    "default": None if is_required else _default_text(parameter.default),
                    "choices": choices and list(choices),
                    "records": _records_in(hints.get(name)),
                }
            )
    doc = (inspect.getdoc(method.function) or "").partition("\n\n")[0]
    return {"kind": method.mark.kind, "doc": doc, "parameters": parameters}


def _records_in(annotation: Any) -> dict[str, dict[str, str]]:
    """Return the types of the fields of each record class in an annotation, also a nested one."""
    found: dict[str, dict[str, str]] = {}
    pending = [annotation]
    seen = []
    while pending:
        part = unaliased(pending.pop())
        if part in seen:
            continue
        seen.append(part)
        if fields := _fields_of(typing.get_origin(part) or part):
            found[type_text(part)] = {name: type_text(hint) for name, hint in fields.items()}
        pending += [*typing.get_args(part), *fields.values()]
    return found


def _fields_of(kind: Any) -> dict[str, Any]:
    """Return the annotations of a record class by their names in JSON; none for other types."""
    if is_typed_dict(kind):
        return hints_of(kind)
    if not isinstance(kind, type) or issubclass(kind, enum.Enum):
        return {}
    if models.is_model(kind):
        fields = getattr(kind, "model_fields", {})
        return {field.alias or name: field.annotation for name, field in fields.items()}
    if records.is_value_class(kind) or models.is_struct(kind):
        hints = hints_of(kind)
        with suppress(ValueError, TypeError):
            return {name: hints.get(name, Any) for name in signature_of(kind).parameters}
    return {}


def _default_text(value: Any) -> str:
    return repr(_json_of_choice(value) if isinstance(value, enum.Enum) else value)


def _json_of_choice(choice: Any) -> Any:
    if not isinstance(choice, enum.Enum):
        return choice if type(choice) in _JSON_TYPES else repr(choice)
    return choice.value if type(choice.value) in (*_JSON_TYPES, float) else choice.name


def _choice(value: Any, choices: dict[Any, Any], kind: Any) -> Any:
    """Return the choice with this value or, in an enumeration, with this name."""
    for known, choice in choices.items():
        if known == value and _fits(type(value), type(known)):
            return choice
    if type(value) is str and value in getattr(kind, "__members__", ()):
        return kind[value]
    if type(value) is int and isinstance(kind, type) and issubclass(kind, enum.Flag):
        return kind(value)
    raise ValueError(f"one of {', '.join(map(repr, choices))}")


def _expect(value: Any, *kinds: type) -> Any:
    if type(value) not in kinds:
        raise TypeError(f"it is {'null' if value is None else type(value).__name__}")
    return value
