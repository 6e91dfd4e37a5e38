"""Closes the rows that a running migration no longer refers to, so that they need little memory.

No result may show that a row was closed. So a row is *idle*, and is closed, only if:

1. Nothing but its table refers to the row or to a mutable object inside it. The row then cannot
   change, and the program cannot compare it with the object that the table returns next.
2. Its text decodes to an indistinguishable object. That is tested for each row, because a text can
   omit something, such as the value of a cached property or the order of attributes.

Counts of references may differ between members, and decide only how much memory is used.
"""

from __future__ import annotations

import contextlib
import enum
import functools
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator
from types import MemberDescriptorType
from typing import Any, Final

from consensus.codec.corrections import release_of_values
from consensus.codec.current import TableUser
from consensus.codec.kinds.conversions import CONVERSIONS
from consensus.codec.plain import SCALARS
from consensus.codec.state.children import CONTAINERS, MAPPINGS
from consensus.codec.table import rowtree
from consensus.codec.table.mapping import Table
from consensus.codec.table.ownership import are_private
from consensus.codec.table.rows import SEPARATOR
from consensus.codec.table.rowtree import Order
from consensus.codec.values import SETS, ValueCodec
from consensus.runtime.releases import RELEASE_0_4

OPENED_MAX: Final = 1000
"""After a migration has opened so many rows, the idle rows are closed."""

_UNSET: Final = object()


class _NotIdle(Exception):
    """A row has an object twice, or an object whose content is not known."""


class IdleRows:
    """The open rows of one running command.

    Attributes:
        closed: the number of rows that were closed. Any thread can read it.
    """

    def __init__(self, running: TableUser) -> None:
        self._running = running
        self._codec: ValueCodec = running.row_codec()
        self._until_sweep = OPENED_MAX
        self.closed = 0

    @contextlib.contextmanager
    def closing(self) -> Iterator[None]:
        """Close idle rows while the block runs."""
        self._running.row_opened = self._count
        try:
            yield
        finally:
            self._running.row_opened = None

    def _count(self) -> None:
        self._until_sweep -= 1
        if self._until_sweep:  # below zero during a sweep, whose conversions may open rows
            return
        tables = list(self._running.tables.tables)
        for table in tables:
            self._sweep(table)
        # The next sweep examines the remaining rows again, and the total work must stay linear.
        remaining = len(tables) + sum(len(table._open) for table in tables)
        self._until_sweep = max(OPENED_MAX, remaining)

    def _sweep(self, table: Table[Any, Any]) -> None:
        table._overlay = None  # it refers to rows. The next lookup creates a new overlay
        table._codec = table._codec or self._codec
        table._open = dict(table._open)  # a caller may be iterating over the former dictionary
        for order in list(table._open):
            with contextlib.suppress(Exception):  # the row stays open, and its error comes later
                self._close_if_idle(table, order)

    def _close_if_idle(self, table: Table[Any, Any], order: Order) -> None:
        outline = _Outline(self._codec)
        outline.add(table._open[order])
        if not are_private(outline.take_mutable()):
            return
        codec: Any = table._codec
        shares = release_of_values() >= RELEASE_0_4
        rows = table._rows.with_rows({order: table._open[order]}, codec, shares)
        key_text, _, row_text = (rowtree.find(rows.tree, order) or "").partition(SEPARATOR)
        key = table._open[order][0]
        if not rowtree.find(table._rows.tree, order):  # the table has returned this object so far
            key = codec.loads(key_text)
        decoded = _Outline(self._codec)
        decoded.add([key, codec.loads(row_text)])
        if decoded.parts == outline.parts:
            table._rows = rows
            del table._open[order]
            self.closed += 1


class _Outline:
    """What a program can observe in some values, apart from their identities.

    Attributes:
        parts: the types, lengths and scalars. Equal parts mean indistinguishable values.
    """

    def __init__(self, codec: ValueCodec) -> None:
        self._codec = codec
        self.parts: list[Any] = []
        self._mutable: dict[int, Any] = {}

    def add(self, values: Iterable[Any]) -> None:
        """Add values and the objects inside them, or raise ``_NotIdle``."""
        parts = self.parts
        for value in values:
            kind = type(value)
            parts.append(kind)
            if kind in SCALARS:
                parts.append(value)
            elif kind is tuple or kind is frozenset:
                self._add_immutable(value)
            elif kind in CONTAINERS:
                self._note_mutable(value)
                self._add_items(value)
            elif kind in CONVERSIONS and kind is not bytearray:
                parts.append(repr(value))
            elif value is _UNSET or isinstance(value, enum.Enum):
                parts.append(id(value))
            elif not self._codec.is_record(kind):
                raise _NotIdle
            elif isinstance(value, tuple) and not kind.__dictoffset__:
                self._add_immutable(value)
            else:
                self._note_mutable(value)
                self.add(_contents_of(value))

    def take_mutable(self) -> list[Any]:
        """Return the objects through which the values can change, and stop referring to them."""
        mutable, self._mutable = self._mutable, {}
        return list(mutable.values())

    def _add_immutable(self, container: Any) -> None:
        """Other places may have the container, unless they can reach a mutable object in it."""
        count = len(self._mutable)
        self._add_items(container)
        if len(self._mutable) > count:
            self._note_mutable(container)

    def _add_items(self, container: Any) -> None:
        kind = type(container)
        self.parts.append(len(container))
        if kind in SETS and {str}.issuperset(map(type, container)):
            self.parts.append(sorted(container))  # the order differs between processes anyway
            return
        self.add(container)
        if kind in MAPPINGS:
            self.add(container.values())
        if kind is deque:
            self.parts.append(container.maxlen)
        elif kind is defaultdict:
            self.parts.append(container.default_factory)

    def _note_mutable(self, value: Any) -> None:
        if id(value) in self._mutable:
            raise _NotIdle
        self._mutable[id(value)] = value


def _contents_of(record: Any) -> list[Any]:
    """Return all that a record refers to, also what is not stored."""
    kind: Any = type(record)
    contents = [_slot_value(slot, record) for slot in _all_slots(kind)]
    if kind.__dictoffset__:
        contents.append(object.__getattribute__(record, "__dict__"))
    if issubclass(kind, tuple):
        contents += record
    return contents


def _slot_value(slot: Any, record: Any) -> Any:
    try:
        return slot.__get__(record)
    except AttributeError:
        return _UNSET


@functools.lru_cache(maxsize=1024)
def _all_slots(kind: type) -> list[Any]:
    members = [member for base in kind.__mro__ for member in vars(base).values()]
    return [member for member in members if type(member) is MemberDescriptorType]
