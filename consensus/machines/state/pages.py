"""Describes one page of a value in a machine's state, for the console.

A page is made on the member's event loop, so its cost must not follow the size of the state: it has
a limited number of rows, each value appears as a short preview, and a ``Table`` continues at a key.
Other collections continue at a position, to which ``islice`` skips in about 10 ms for a million.

A filter uses no index, because an index would stay in the member's memory. It examines the rows in
their order, so a page may have no row although it has a next page.

A *step* is the text that leads from a value to one of its items: an encoded key, or a position.
"""

from __future__ import annotations

import abc
import ast
import contextlib
import enum
import re
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Reversible, Sequence
from datetime import date, datetime
from decimal import Decimal
from itertools import islice, product
from typing import Any, Final
from uuid import UUID

from consensus.codec import ValueCodec
from consensus.codec.errors import InvalidValue
from consensus.codec.table.mapping import Table
from consensus.errors import InvalidCommand
from consensus.machines.state.attributes import attributes_of

ROWS_MAX: Final = 50
COLUMNS_MAX: Final = 40
PREVIEW_ITEMS: Final = 4
PREVIEW_CHARACTERS: Final = 160
VALUE_CHARACTERS: Final = 100_000
INTEGER_BITS_MAX: Final = 2000
"""Python refuses to write much longer numbers as decimal text."""

_COLLECTIONS: Final = (list, tuple, set, frozenset, deque)
_ABSENT: Final = object()
_TUPLE_ITEM: Final = re.compile(r"""b?'(?:\\.|[^'\\])*'|b?"(?:\\.|[^"\\])*"|[^,\s][^,]*""")
_NO_KEY: Final = (InvalidValue, ArithmeticError, LookupError, SyntaxError, TypeError, ValueError)


class StoredTable(abc.ABC):
    """The interface through which the console reads a table of an on-disk state machine.

    To show your tables in the console, define a ``_raftyard_tables`` method on the state machine
    that returns them by name. The method runs like a query.
    """

    @abc.abstractmethod
    def range(
        self, start: Any = None, stop: Any = None, *, reverse: bool = False
    ) -> Iterator[tuple[Any, Any]]:
        """Yield keys and rows, like ``Table.range``. Long values may be shortened."""

    @abc.abstractmethod
    def __getitem__(self, key: Any) -> Any:
        """Return a row; raise ``KeyError`` if there is none."""

    @abc.abstractmethod
    def __str__(self) -> str:
        """Describe the size, as in "3 rows"."""


def page_of(
    root: Any,
    path: Sequence[str],
    codec: ValueCodec,
    *,
    start: str | None,
    reverse: bool,
    work_s: float,
    where: tuple[str, str] | None = None,
) -> dict[str, Any]:
    """Return a page of the value to which the steps of ``path`` lead, as JSON values.

    Args:
        start: the field ``next`` of the preceding page.
        reverse: begin with the last item.
        work_s: the page ends early when its rows have taken so many seconds of CPU time.
        where: a field such as "owner.team", and the value that it must have, as a person types it.
            The page tells how many rows it has ``examined``, and whether any ``has_field``.

    Raises:
        InvalidCommand: there is no such value.
    """
    value, labels = root, []
    for step in path:
        key, value = _child(_contents(value), step, codec)
        labels.append(_label(key))
    page = {"labels": labels, "summary": _summary(value)}
    if (contents := _contents(value)) is None:
        return {**page, "text": _text(value, VALUE_CHARACTERS)}
    rows: list[dict[str, Any]] = []
    ends_s = time.thread_time() + work_s
    following, examined, has_field = None, 0, False
    for key, item, cursor in _items(contents, start, reverse, codec):
        if len(rows) == ROWS_MAX or (examined and time.thread_time() > ends_s):
            following = _step(cursor, codec)
            break
        examined += 1
        if where is not None:
            found = _field_of(item, where[0])
            has_field |= found is not _ABSENT
            if found is _ABSENT or not _is_typed_as(found, where[1]):
                continue
        row = {"key": _label(key), "step": _step(key, codec), "value": _preview(item)}
        rows.append({**row, "fields": _fields(item)})
    return {**page, "rows": rows, "next": following, "examined": examined, "has_field": has_field}


def _field_of(row: Any, name: str) -> Any:
    """Return the value of a field, which may be nested, or ``_ABSENT``."""
    fields = _contents(row)
    if not isinstance(fields, dict):
        return _ABSENT
    if name in fields:
        return fields[name]
    outer, _, inner = name.partition(".")
    return _field_of(fields[outer], inner) if outer in fields else _ABSENT


def _is_typed_as(value: Any, text: str) -> bool:
    """Return whether a text is a value as it is shown, or in a shorter form."""
    if isinstance(value, enum.Enum):
        return text in (str(value), value.name) or _is_typed_as(value.value, text)
    if isinstance(value, str):
        return text in (value, _preview(value))
    if type(value) in (int, float, Decimal):
        with contextlib.suppress(ArithmeticError, ValueError):
            return bool(value == (float(text) if type(value) is float else Decimal(text)))
    shown = _preview(value, depth=1)
    return shown.lower() == text.lower() if value is None or type(value) is bool else shown == text


def _contents(value: Any) -> Any:
    """Return a collection as it is, the attributes of a program's object, and otherwise None."""
    if isinstance(value, tuple) and hasattr(value, "_fields"):
        return dict(zip(value._fields, value, strict=False))
    if isinstance(value, (Mapping, StoredTable, *_COLLECTIONS)):
        return value
    is_standard = type(value).__module__.partition(".")[0] in sys.stdlib_module_names
    if is_standard or isinstance(value, enum.Enum | str | bytes | int | float):
        return None
    return attributes_of(value)


def _items(
    contents: Any, start: str | None, reverse: bool, codec: ValueCodec
) -> Iterator[tuple[Any, Any, Any]]:
    """Yield each key and item, and the ``start`` of a page that begins with that item."""
    cursor = None if start is None else codec.loads(start)
    if isinstance(contents, Table | StoredTable):
        limits = (None, cursor) if reverse else (cursor, None)
        for key, row in contents.range(*limits, reverse=reverse):
            yield key, row, cursor if reverse else key  # the upper limit of a range is exclusive
            cursor = key
        return
    reverse, skipped = reverse and isinstance(contents, Reversible), cursor or 0
    items = islice(reversed(contents) if reverse else contents, skipped, None)
    for count, item in enumerate(items, skipped):
        if isinstance(contents, Mapping):
            yield item, contents[item], count
        else:
            yield len(contents) - 1 - count if reverse else count, item, count


def _child(contents: Any, step: str, codec: ValueCodec) -> tuple[Any, Any]:
    """Return the key and the item for a step, or for a key as a person types it."""
    for key in _readings(step, codec, is_stored=isinstance(contents, StoredTable)):
        with contextlib.suppress(*_NO_KEY, StopIteration):
            if isinstance(contents, _COLLECTIONS):
                return key, next(islice(contents, key, key + 1))
            if isinstance(contents, StoredTable) or key in contents:  # a defaultdict would grow
                return key, contents[key]
    raise InvalidCommand(f"the state has no item {step[:PREVIEW_CHARACTERS]} at this place")


def _readings(text: str, codec: ValueCodec, *, is_stored: bool) -> Iterator[Any]:
    """Yield the keys that a text may stand for: as a step, and then as ``_label`` shows keys."""
    for read in (codec.loads, str, lambda each: tuple(codec.loads(each))):
        with contextlib.suppress(*_NO_KEY):
            yield read(text)
    if len(text) > 2 * PREVIEW_CHARACTERS:  # it is not a label, and could exhaust Python's parser
        return
    parsers: list[Callable[[str], Any]] = [ast.literal_eval, UUID]
    if not is_stored:  # SQLite would convert a date with a deprecated adapter
        parsers += [date.fromisoformat, datetime.fromisoformat, Decimal]

    def values(shown: str) -> Iterator[Any]:
        for parse in parsers:
            with contextlib.suppress(*_NO_KEY, MemoryError):
                yield parse(shown)

    yield from values(text)
    if text.startswith("(") and len(items := _TUPLE_ITEM.findall(text[1:-1])) <= PREVIEW_ITEMS:
        yield from product(*map(values, items))


def _step(key: Any, codec: ValueCodec) -> str | None:
    try:
        return codec.dumps(key)
    except TypeError, ValueError:
        return None


def _label(key: Any) -> str:
    is_name = type(key) is str and len(key) <= PREVIEW_CHARACTERS and key.isidentifier()
    return key if is_name else _preview(key)


def _fields(row: Any) -> dict[str, str] | None:
    """Return the previews of a row that can be shown in columns."""
    fields = _contents(row)
    if type(fields) is not dict or not 0 < len(fields) <= COLUMNS_MAX:
        return None
    return {_label(name): _preview(each, depth=1) for name, each in fields.items()}


def _summary(value: Any) -> str:
    if isinstance(value, StoredTable):
        return str(value)
    if isinstance(value, (Mapping, str, bytes, *_COLLECTIONS)):
        return f"{type(value).__name__} of {len(value):,}"
    return type(value).__name__


def _preview(value: Any, depth: int = 2) -> str:
    """Return a short text like ``repr``, from a bounded part of the value."""
    if (contents := _contents(value)) is None:
        return _text(value, PREVIEW_CHARACTERS)
    if isinstance(contents, Table | StoredTable) or not depth or len(contents) > COLUMNS_MAX:
        return _summary(value)
    shown = list(islice(contents, PREVIEW_ITEMS))
    parts = [_preview(each, depth - 1) for each in shown]
    name, brackets = "", "()" if isinstance(contents, tuple) else "[]"
    if contents is not value:
        name, brackets = type(value).__name__, "()"
        parts = [f"{key}={_preview(contents[key], depth - 1)}" for key in shown]
    elif isinstance(contents, Mapping):
        brackets = "{}"
        parts = [f"{_preview(key, 1)}: {_preview(contents[key], depth - 1)}" for key in shown]
    text = ", ".join(parts) + (", …" if len(contents) > PREVIEW_ITEMS else "")
    return f"{name}{brackets[0]}{_shortened(text, PREVIEW_CHARACTERS)}{brackets[1]}"


def _text(value: Any, characters_max: int) -> str:
    """Return the text of a value without items. ``repr`` escapes invisible characters."""
    if isinstance(value, str | bytes | bytearray) and not isinstance(value, enum.Enum):
        return repr(value[:characters_max]) + ("…" if len(value) > characters_max else "")
    if isinstance(value, int) and value.bit_length() > INTEGER_BITS_MAX:
        return f"int of {value.bit_length():,} bits"
    return _shortened(str(value), characters_max)


def _shortened(text: str, characters_max: int) -> str:
    return text if len(text) <= characters_max else f"{text[:characters_max]}…"
