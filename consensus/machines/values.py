"""Python values as JSON text, with their types.

A value that JSON has is written as JSON. Any other is *tagged*: an object with its type and its
content, both under the key ``$``, as in ``{"$":"tuple","$":[1,2]}``. No dictionary has a key twice,
so data is never mistaken for a tag and needs no escaping; texts without tags keep their meaning.

Equal values have equal texts in every process: sets are sorted, dictionaries keep their order.
"""

from __future__ import annotations

import base64
import contextlib
import json
import marshal
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Any, Final, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

from consensus.machines.classes import ClassTable, content_of, instance_of, is_value_class

SCALARS: Final = frozenset({bool, int, float, str, type(None)})
SETS: Final = (set, frozenset)
TAG_START: Final = '{"$":'

dumps_json: Final = json.JSONEncoder(separators=(",", ":")).encode


def dumps_scalar(value: Any) -> str:
    """Return the same as ``dumps_json``, which creates an encoder for each number."""
    return repr(value) if type(value) is int else dumps_json(value)


_CLASS_TAG: Final = "class "
_FACTORIES: Final[dict[str, Any]] = {
    kind.__name__: kind for kind in (int, float, str, list, dict, set, deque, Counter, Decimal)
}


class _Conversion(NamedTuple):
    content_of: Callable[[Any], Any]
    value_of: Callable[[Any], Any]


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _clock_conversion(kind: type[datetime | time]) -> _Conversion:
    return _Conversion(
        lambda value: [value.replace(tzinfo=None).isoformat(), value.tzinfo, value.fold],
        lambda parts: kind.fromisoformat(parts[0]).replace(tzinfo=parts[1], fold=parts[2]),
    )


def _defaultdict_content(value: defaultdict[Any, Any]) -> list[Any]:
    for name, factory in _FACTORIES.items():
        if value.default_factory is factory:
            return [name, dict(value)]
    raise TypeError(f"the factory of a defaultdict must be one of: {', '.join(_FACTORIES)}")


_CONVERSIONS: Final[dict[type, _Conversion]] = {
    tuple: _Conversion(list, tuple),
    set: _Conversion(list, set),
    frozenset: _Conversion(list, frozenset),
    dict: _Conversion(
        lambda value: [list(value), list(value.values())],
        lambda columns: dict(zip(*columns, strict=True)),
    ),
    OrderedDict: _Conversion(dict, OrderedDict),
    Counter: _Conversion(dict, Counter),
    defaultdict: _Conversion(
        _defaultdict_content, lambda parts: defaultdict(_FACTORIES[parts[0]], parts[1])
    ),
    deque: _Conversion(lambda value: [list(value), value.maxlen], lambda parts: deque(*parts)),
    bytes: _Conversion(_base64, base64.b64decode),
    bytearray: _Conversion(_base64, lambda text: bytearray(base64.b64decode(text))),
    date: _Conversion(date.isoformat, date.fromisoformat),
    time: _clock_conversion(time),
    datetime: _clock_conversion(datetime),
    timedelta: _Conversion(
        lambda value: [value.days, value.seconds, value.microseconds],
        lambda parts: timedelta(*parts),
    ),
    timezone: _Conversion(lambda value: value.utcoffset(None), timezone),
    ZoneInfo: _Conversion(lambda value: value.key, ZoneInfo),
    Decimal: _Conversion(str, Decimal),
    UUID: _Conversion(str, UUID),
}
_BY_TAG: Final = {kind.__name__: conversion for kind, conversion in _CONVERSIONS.items()}


class InvalidValue(Exception):
    """A tagged value cannot be decoded."""


class ValueCodec:
    """Encodes and decodes the values of one machine.

    Args:
        classes: the machine's records and enumerations.
        exact: False writes subclasses of JSON's types, such as ``defaultdict`` and ``IntEnum``, as
            their base types, which members of every release can read.
    """

    def __init__(self, classes: ClassTable | None = None, *, exact: bool = True) -> None:
        self._classes = classes or ClassTable()
        self._exact = exact
        self._decoder = json.JSONDecoder(object_pairs_hook=self.object_of)

    def dumps(self, value: Any) -> str:
        """Return the text of a value.

        Raises:
            TypeError: it contains an object of an unsupported type, or itself.
        """
        return self.plain_text(value) or self.tagged_text(value)

    def loads(self, text: str) -> Any:
        """Return the value of a text; raise ``ValueError`` or ``InvalidValue`` if it has none."""
        return self._decoder.decode(text)

    def plain_text(self, value: Any) -> str | None:
        """Return the text of a value if it is JSON without tags. Faster than ``tagged_text``."""
        with contextlib.suppress(TypeError, ValueError, RecursionError):
            if self._exact:
                marshal.dumps(value)  # refuses instances of subclasses
            text = dumps_json(value)
            if json.loads(text) == value:
                return text
        return None

    def tagged_text(self, value: Any) -> str:
        """Return the text of any value; see ``dumps``."""
        try:
            return self._text(value)
        except RecursionError:
            raise TypeError("a value contains itself or nests too deep") from None

    def json_type(self, value: Any) -> type:
        """Return the type as which a value is written."""
        if not self._exact and type(value) not in SCALARS:
            for base in (dict, list, str, int, float):
                if isinstance(value, base):
                    return base
        return type(value)

    def are_names(self, keys: Any) -> bool:
        """Return whether all keys are text, as in a JSON object."""
        kinds = set(map(type, keys))
        return all(kind is str if self._exact else issubclass(kind, str) for kind in kinds)

    def split(self, value: Any) -> tuple[str, Any]:
        """Return the text with which a tagged value begins, and the content before its "}"."""
        kind = self.json_type(value)
        if kind in _CONVERSIONS:
            tag, content = kind.__name__, _CONVERSIONS[kind].content_of(value)
        elif is_value_class(kind):
            tag, content = _CLASS_TAG + self._classes.name_of(kind), content_of(value)
        else:
            raise TypeError(
                f"an object of type {kind.__name__} cannot be replicated; use a dataclass, "
                "an enumeration, a date or a built-in type"
            )
        return f'{TAG_START}{dumps_json(tag)},"$":', content

    def object_of(self, pairs: list[tuple[str, Any]]) -> Any:
        """Return the value of a JSON object: a dictionary, or a tagged value."""
        if len(pairs) != 2 or not pairs[0][0] == pairs[1][0] == "$":
            return dict(pairs)
        (_, tag), (_, content) = pairs
        try:
            if tag in _BY_TAG:
                return _BY_TAG[tag].value_of(content)
            return instance_of(self._classes.find(tag.removeprefix(_CLASS_TAG)), content)
        except Exception as error:
            # Messages of other errors quote the content, which must not reach the log.
            reason = error if isinstance(error, TypeError) else type(error).__name__
            raise InvalidValue(f"a value of {tag!s:.100} cannot be decoded: {reason}") from None

    def _text(self, value: Any) -> str:
        kind = self.json_type(value)
        if kind in SCALARS:
            return dumps_scalar(value)
        if kind is list:
            if SCALARS.issuperset(map(type, value)):
                return dumps_json(value)
            return f"[{','.join(map(self._text, value))}]"
        if kind is dict and self.are_names(value):
            if SCALARS.issuperset(map(type, value.values())):
                return dumps_json(value)
            items = [f"{dumps_json(key)}:{self._text(item)}" for key, item in value.items()]
            return f"{{{','.join(items)}}}"
        start, content = self.split(value)
        if kind in SETS:
            return f"{start}[{','.join(sorted(map(self._text, content)))}]}}"
        return f"{start}{self._text(content)}}}"
