"""``Table``: a mapping whose rows are kept encoded. See docs/TABLES.md.

A row that a command uses is *open*: it exists as an object, and its text may be out of date. The
open rows are encoded and closed when the command ends. A snapshot has the texts in groups::

    {"$":"table","$":[{"$":"rows","$":[["ann",31],["bob",47]]}, ...]}

Other texts, such as results, have the pairs of key and row directly in the list.
"""

from __future__ import annotations

import copy
import enum
import hashlib
from collections.abc import Iterable, Iterator, Mapping, MutableMapping
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Any, Final, NamedTuple, Protocol, Self, TypeVar
from uuid import UUID

from consensus.machines.codec import rowtree
from consensus.machines.codec.pieces import nests_deeper
from consensus.machines.codec.rowtree import Order, Tree
from consensus.machines.current import CURRENT, TableUser

K = TypeVar("K")
V = TypeVar("V")

ROW_DEPTH_MAX: Final = 100
GROUP_CHARACTERS: Final = 16 * 1024
READS_MAX: Final = 1000
"""A query that reads more keys and ranges than this counts as reading its tables completely."""

_SEPARATOR: Final = "\n"
"""Between the texts of key and row. JSON does not contain it."""
_UNWRITTEN: Final = ""
_LOWEST: Final[Order] = ()
_HIGHEST: Final[Order] = (100,)
_RANKS: Final[dict[type, int]] = {int: 1, bool: 1, str: 2, bytes: 3, date: 5, timedelta: 8}


class RowCodec(Protocol):
    """The part of ``ValueCodec`` that tables use."""

    def dumps(self, value: Any) -> str: ...
    def loads(self, text: str) -> Any: ...


def order_of(key: Any) -> Order:
    """Return a value by which keys of all types are compared. Equal keys have equal values."""
    kind = type(key)
    if kind in _RANKS:
        return _RANKS[kind], key
    if kind is UUID:
        return 4, key.int
    if isinstance(key, tuple):
        return 9, *map(order_of, key)
    if isinstance(key, enum.Enum):
        is_value = isinstance(key, int | str)
        return order_of(key.value) if is_value else (10, order_of(key.value))
    if kind is datetime:
        is_naive = key.utcoffset() is None
        return (6, key) if is_naive else (7, key - datetime.min.replace(tzinfo=UTC))
    if key is None:
        return (0,)
    if (kind is float and key == key) or (kind is Decimal and not key.is_nan()):
        return 1, Decimal.from_float(key) if kind is float else key
    raise TypeError(
        "a key of a Table must be text, a number, bytes, a UUID, a date, a datetime, a timedelta, "
        f"a member of an enumeration, None, or a tuple of these; this {kind.__name__} is not"
    )


def _digest(text: str | None) -> int:
    return int.from_bytes(hashlib.sha256(text.encode()).digest()) if text else 0


def _row_text(row: Any, codec: RowCodec) -> str:
    text = codec.dumps(row)
    if len(text) > ROW_DEPTH_MAX and nests_deeper(text.encode(), ROW_DEPTH_MAX):
        raise TypeError(f"a row of a Table nests deeper than {ROW_DEPTH_MAX} levels")
    return text


class Rows(NamedTuple):
    """The content of a table at one time."""

    tree: Tree = rowtree.EMPTY
    size: int = 0
    digest: int = 0
    """The sum of the hashes of all texts."""

    def with_text(self, order: Order, old: str | None, new: str | None) -> Rows:
        size = self.size + (new is not None) - (old is not None)
        tree = rowtree.with_text(self.tree, order, new)
        return Rows(tree, size, self.digest + _digest(new) - _digest(old))

    def groups(self) -> Iterator[str]:
        """Yield the pairs of key and row as JSON, in groups that depend on the content only."""
        texts, length = [], 0
        for _, text in rowtree.items(self.tree):
            texts.append(text)
            if (length := length + len(text)) >= GROUP_CHARACTERS:
                yield f"[{'],['.join(texts).replace(_SEPARATOR, ',')}]"
                texts, length = [], 0
        if texts:
            yield f"[{'],['.join(texts).replace(_SEPARATOR, ',')}]"


class RowGroup:
    """Rows of a snapshot, encoded again because their classes may have changed since."""

    def __init__(self, pairs: list[list[Any]], codec: RowCodec) -> None:
        texts = [f"{codec.dumps(key)}{_SEPARATOR}{codec.dumps(row)}" for key, row in pairs]
        self.leaves = rowtree.nodes_of(0, [order_of(key) for key, _ in pairs], texts)
        self.size = len(texts)
        self.digest = sum(map(_digest, texts))


class Table(MutableMapping[K, V]):
    """A mapping for an attribute with many rows. No cost of a command grows with its size.

    ::

        class Shop(MethodMachine):
            def __init__(self) -> None:
                self.orders: Table[int, Order] = Table()

            @command
            def pay(self, number: int) -> None:
                self.orders[number].paid = True

    It differs from a ``dict`` in two ways. Iteration is in the order of the keys. A row belongs to
    the table only until the command ends; the next command gets a new object.

    Args:
        rows: the first rows, as a mapping or as pairs of key and row.
    """

    __slots__ = ("_before", "_codec", "_is_replicated", "_open", "_rows", "_writer")

    def __init__(self, rows: Mapping[K, V] | Iterable[tuple[K, V]] = (), /) -> None:
        self._open: dict[Order, tuple[K, V]] = {}
        self._codec: RowCodec | None = None
        self._writer: TableUser | None = None
        self._is_replicated = False
        """Whether other threads may read it, so that no row is opened outside a command."""
        for key, row in rows.items() if isinstance(rows, Mapping) else rows:
            order = order_of(key)
            self._open[order] = self._open.get(order, (key,))[0], row
        orders = sorted(self._open)
        tree = rowtree.of_nodes(rowtree.nodes_of(0, orders, [_UNWRITTEN] * len(orders)))
        self._rows = Rows(tree, len(orders))
        if (running := CURRENT.get()) is not None and running.may_change:
            self._join(running)
        self._before = Rows()
        """The content to which a command returns if one of its rows cannot be encoded."""

    def __getitem__(self, key: K) -> V:
        order = order_of(key)
        opens = self._use(order)
        if (text := rowtree.find(self._rows.tree, order)) is None:
            raise KeyError(key)
        if order in self._open:
            return self._open[order][1]
        assert self._codec is not None
        row_text = text.partition(_SEPARATOR)[2]
        row: V = self._codec.loads(row_text)
        if opens and row_text[0] in "[{":
            self._open[order] = key, row
        return row

    def __setitem__(self, key: K, row: V) -> None:
        self._use_to_change(order := order_of(key))
        if rowtree.find(self._rows.tree, order) is None:
            self._rows = self._rows.with_text(order, None, _UNWRITTEN)
        self._open[order] = self._open.get(order, (key,))[0], row

    def __delitem__(self, key: K) -> None:
        self._use_to_change(order := order_of(key))
        if (text := rowtree.find(self._rows.tree, order)) is None:
            raise KeyError(key)
        self._rows = self._rows.with_text(order, text, None)
        self._open.pop(order, None)

    def __contains__(self, key: object) -> bool:
        self._use(order := order_of(key))
        return rowtree.find(self._rows.tree, order) is not None

    def __len__(self) -> int:
        self._use(None)
        return self._rows.size

    def __iter__(self) -> Iterator[K]:
        return self._keys(_LOWEST, _HIGHEST, False)

    def __reversed__(self) -> Iterator[K]:
        return self._keys(_LOWEST, _HIGHEST, True)

    def __repr__(self) -> str:
        return f"<Table with {len(self)} rows>"

    def range(
        self, start: Any = None, stop: Any = None, *, reverse: bool = False
    ) -> Iterator[tuple[K, V]]:
        """Yield the keys from ``start`` to before ``stop``, each with its row.

        Args:
            start: the lowest key; None for no limit. It need not exist.
            stop: the key after the highest one; None for no limit. It need not exist.
            reverse: begin with the highest key.
        """
        first = _LOWEST if start is None else order_of(start)
        end = _HIGHEST if stop is None else order_of(stop)
        return ((key, self[key]) for key in self._keys(first, end, reverse))

    def prefix(self, *parts: Any, reverse: bool = False) -> Iterator[tuple[K, V]]:
        """Yield the keys that are tuples and begin with ``parts``, each with its row."""
        first = order_of(parts)
        return ((key, self[key]) for key in self._keys(first, (*first, _HIGHEST), reverse))

    def clear(self) -> None:
        """Remove all rows."""
        self._use_to_change(_LOWEST)
        self._rows, self._open = Rows(), {}

    def __copy__(self) -> Self:
        return self.__deepcopy__({})

    def __deepcopy__(self, copies: dict[int, Any]) -> Self:
        """Return a table that shares the encoded rows."""
        self._note((_LOWEST, _HIGHEST))
        other = copies[id(self)] = object.__new__(type(self))
        other._rows, other._before, other._codec = self._rows, self._rows, self._codec
        other._open = copy.deepcopy(self._open, copies) if self._open else {}
        running: TableUser | None = CURRENT.get()
        is_of_command = running is not None and running.may_change
        other._writer, other._is_replicated = None, self._is_replicated and is_of_command
        if running is not None and self._writer is running:
            other._join(running)
            other._before = self._before
        return other

    def _keys(self, start: Order, stop: Order, reverse: bool) -> Iterator[K]:
        """Yield the keys that existed at the first step and still exist."""
        self._use((start, stop), is_range=True)
        tree = self._rows.tree
        for order, first_text in rowtree.items(tree, start, stop, reverse):
            rows = self._rows
            text = first_text if rows.tree is tree else rowtree.find(rows.tree, order)
            if text:
                assert self._codec is not None
                yield self._codec.loads(text.partition(_SEPARATOR)[0])
            elif text is not None:
                yield self._open[order][0]

    def _use(self, what: Any, *, is_range: bool = False) -> bool:
        """Note a read of a key, a range, or None for the size; return whether rows are opened."""
        running: TableUser | None = CURRENT.get()
        if running is None:
            return not self._is_replicated
        if not running.may_change:
            self._note(what if is_range or what is None else (what, None))
        elif self._writer is not running:
            if self._open:  # of a constructor or a unit test
                self._close(running)
            self._join(running)
        else:
            running.tables._is_encoded = False
        return running.may_change

    def _use_to_change(self, order: Order) -> None:
        if not self._use(order) and self._is_replicated:
            raise RuntimeError("only a command can change a Table of a machine's state")

    def _note(self, read: Read) -> None:
        if (running := CURRENT.get()) is not None and not running.may_change:
            if running.reads is None:
                running.reads = {}
            reads = running.reads.setdefault(id(self), set())
            reads.add(read if len(reads) < READS_MAX else (_LOWEST, _HIGHEST))

    def _join(self, running: TableUser) -> None:
        self._writer, self._before = running, self._rows
        if running.tables is None:
            running.tables = UsedTables(running)
        running.tables.tables.append(self)
        running.tables._is_encoded = False

    def _close(self, running: TableUser) -> None:
        self._encoded(self._codec or type(running.machine)._raftyard_methods.codec.for_rows())

    def _with_open_rows(self, codec: RowCodec) -> Rows:
        rows, changes = self._rows, {}
        for order, (key, row) in self._open.items():
            old = rowtree.find(rows.tree, order)
            row_text = _row_text(row, codec)
            key_text = old.partition(_SEPARATOR)[0] if old else _row_text(key, codec)
            if (text := f"{key_text}{_SEPARATOR}{row_text}") != old:
                _check_readable(row_text, codec)
                changes[order] = old, text
        if len(changes) == rows.size > 1:
            orders = sorted(changes)
            texts = [changes[order][1] for order in orders]
            tree = rowtree.of_nodes(rowtree.nodes_of(0, orders, texts))
            return Rows(tree, rows.size, sum(map(_digest, texts)))
        for order, (old, text) in changes.items():
            rows = rows.with_text(order, old, text)
        return rows

    def _encoded(self, codec: RowCodec) -> Rows:
        self._note((_LOWEST, _HIGHEST))
        rows = self._with_open_rows(codec) if self._open else self._rows
        if self._writer is None:
            self._rows, self._open, self._codec = rows, {}, codec
        return rows


Read = tuple[Order, Order | None] | None
"""A range of keys, one key with None, or None for the size."""


def _check_readable(text: str, codec: RowCodec) -> None:
    if '{"$":' in text:
        try:
            codec.loads(text)
        except MemoryError:
            raise
        except Exception as error:
            raise TypeError(f"a row of a Table could not be read back: {error}") from None


def table_of(content: list[Any], codec: RowCodec) -> Table[Any, Any]:
    """Return the table for the content of its tag."""
    if not content or type(content[0]) is not RowGroup:
        return Table(content)
    table: Table[Any, Any] = Table()
    tree = rowtree.of_nodes([leaf for group in content for leaf in group.leaves])
    size, digest = sum(each.size for each in content), sum(each.digest for each in content)
    table._rows = table._before = Rows(tree, size, digest)
    table._codec, table._is_replicated = codec, True
    return table


def encoded_rows(table: Table[Any, Any], codec: RowCodec) -> Rows:
    """Return the content of a table. Open rows are closed unless a command is using them.

    Raises:
        TypeError: an open row cannot be encoded.
    """
    return table._encoded(codec)


def mark_replicated(table: Table[Any, Any]) -> None:
    """Note that a table is a part of a member's state."""
    table._is_replicated = True


def current_rows(table: Table[Any, Any]) -> Rows | None:
    """Return the content of a table, or None while it has open rows."""
    return None if table._open else table._rows


class UsedTables:
    """The tables that one command has used."""

    def __init__(self, running: TableUser) -> None:
        self._running = running
        self.tables: list[Table[Any, Any]] = []
        self._is_encoded = False
        """Whether no table was used since ``encode``."""

    def encode(self) -> None:
        """Write the open rows to their tables, and leave them open.

        Raises:
            TypeError: a row cannot be encoded.
        """
        codec = type(self._running.machine)._raftyard_methods.codec.for_rows()
        for table in self.tables:  # grows with the tables inside rows
            table._codec = table._codec or codec
            table._rows = table._with_open_rows(table._codec)
        self._is_encoded = True

    def undo(self) -> None:
        """Return all tables to their contents before the command."""
        for table in self.tables:
            table._rows, table._open = table._before, {}

    def finish(self) -> None:
        """Encode and close the open rows.

        Raises:
            TypeError: a row cannot be encoded. All tables are then as before the command.
        """
        running, opened = self._running, []
        adapter = running.machine._raftyard_adapter
        try:
            if not self._is_encoded:
                self.encode()
        except BaseException:
            self.undo()
            raise
        finally:
            running.tables = None
            for table in self.tables:
                opened += [row for _, row in table._open.values()]
                table._before, table._open, table._writer = table._rows, {}, None
                table._is_replicated = adapter.context is not None
        if opened:
            adapter.kept_rows.check(running.machine, opened)
