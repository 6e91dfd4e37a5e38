"""Compares and prints arguments and results, without the codec that is being tested."""

from __future__ import annotations

import contextlib
import copyreg
import dataclasses
import enum
import json
import math
import uuid
from collections import deque
from collections.abc import Hashable, Iterator, Mapping, MappingView
from functools import cached_property
from typing import Any, Final

from consensus.codec import TableView
from consensus.codec.kinds.models import is_model

TEXT_MAX: Final = 200
_LONG: Final = 30
_PARTS_MAX: Final = 20
_EQUAL_BY_REPR: Final = ("fractions", "ipaddress", "pathlib", "uuid")


def canonical(value: Any) -> Hashable:
    """Return a value that is equal for copies of ``value``, also of NaN and of plain objects."""
    kind = "dict" if type(value) is TableView else type(value).__name__  # as a caller gets it
    if isinstance(value, enum.Enum | float | complex):
        return kind, repr(value)
    if value is None or isinstance(value, int | str | bytes):
        return kind, value
    if isinstance(value, Mapping):
        return kind, frozenset([(canonical(key), canonical(each)) for key, each in value.items()])
    if isinstance(value, set | frozenset):
        return kind, frozenset(map(canonical, value))
    if isinstance(value, MappingView | Iterator):
        return canonical(list(value))  # type: ignore[arg-type]
    if isinstance(value, list | tuple | deque):
        return kind, tuple(map(canonical, value))
    slots: list[str] = copyreg._slotnames(type(value))  # type: ignore[attr-defined]
    is_builtin = not (slots or hasattr(value, "__dict__"))
    if is_builtin or type(value).__module__.partition(".")[0] in _EQUAL_BY_REPR:
        return kind, repr(value)
    return kind, canonical(_fields(value))


def parts_of(value: Any) -> Iterator[Any]:
    """Yield a result, and the first items and attributes inside it."""
    pending = deque([value])
    for _ in range(_PARTS_MAX):
        if not pending:
            return
        yield (part := pending.popleft())
        if isinstance(part, Mapping):
            pending += [*part.values(), *part]
        elif isinstance(part, list | tuple | deque):
            pending += part
        elif not isinstance(part, enum.Enum | uuid.UUID | type):
            pending += _fields(part).values()


def _fields(value: Any) -> dict[str, Any]:
    """Return the attributes of an object, without those in which it only caches something."""
    kind = type(value)
    has_own_state = getattr(kind, "__getstate__", None) is not object.__getstate__
    fields = None
    if has_own_state and not is_model(kind):
        with contextlib.suppress(TypeError):  # the object refuses to be copied
            fields = value.__getstate__()
    if not isinstance(fields, dict):
        slots: list[str] = copyreg._slotnames(kind)  # type: ignore[attr-defined]
        fields = {name: getattr(value, name, None) for name in slots}
        fields |= getattr(value, "__dict__", {})
    return {name: each for name, each in fields.items() if not _is_cached(kind, name)}


def _is_cached(kind: type, name: str) -> bool:
    return any(isinstance(vars(base).get(name), cached_property) for base in kind.__mro__)


def as_json(value: Any) -> Hashable | None:
    """Return the canonical form of a value after strict JSON; None if JSON cannot encode it."""
    try:
        return canonical(json.loads(json.dumps(value, allow_nan=False)))
    except TypeError, ValueError, RecursionError:
        return None


def source(value: Any) -> str:
    """Return a Python expression for a value, which is short for the extreme arguments."""
    if type(value) is int and abs(value) > 10**_LONG:
        power = round(math.log10(abs(value)))
        return f"{'-' * (value < 0)}10**{power}" if abs(value) == 10**power else hex(value)
    if type(value) is float and not math.isfinite(value):
        return f"float('{value}')"
    if type(value) in (str, bytes) and len(value) > _LONG and len(set(value)) == 1:
        return f"{value[:1]!a} * {len(value)}"
    if isinstance(value, enum.Enum):
        return f"{type(value).__name__}({source(value.value)})"
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        names = [field.name for field in dataclasses.fields(value) if field.init]
        fields = ", ".join(f"{name}={source(getattr(value, name))}" for name in names)
        return f"{type(value).__name__}({fields})"
    if type(value) is dict:
        return "{" + ", ".join(f"{source(k)}: {source(each)}" for k, each in value.items()) + "}"
    if type(value) is list:
        return "[" + ", ".join(map(source, value)) + "]"
    if type(value) is tuple:
        return "(" + ", ".join(map(source, value)) + "," * (len(value) == 1) + ")"
    try:
        return ascii(value)
    except ValueError:  # it contains an integer with too many digits
        return f"{type(value).__name__}(...)"


def short(value: Any) -> str:
    """Return the beginning of ``source``, for messages."""
    text = source(value)
    return text if len(text) <= TEXT_MAX else f"{text[:TEXT_MAX]}..."
