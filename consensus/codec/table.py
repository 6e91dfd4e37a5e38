"""``Table``: a mapping whose rows are kept encoded. See docs/TABLES.md.

A row that a command uses is *open*: it exists as an object, and its text may be out of date. The
open rows are encoded and closed when the command ends. A snapshot has the texts in groups::

    {"$":"table","$":[{"$":"rows","$":[["ann",31],["bob",47]]}, ...]}

Other texts, such as results, have the pairs of key and row directly in the list.

A row that has a mutable object in several places is a *graph*. Its text has a hash, and a string
with the row's own ``references``, so that the text means the same in any snapshot::

    {"$":"graph","$":["9f86d0...","TEXT WITH REFERENCES"]}
"""

from __future__ import annotations

import contextlib
import copy
import hashlib
import json
import operator
import threading
from collections.abc import (
    ItemsView,
    Iterable,
    Iterator,
    KeysView,
    Mapping,
    MutableMapping,
    ValuesView,
)
from contextvars import Context
from itertools import islice
from typing import Any, Final, NamedTuple, Protocol, Self, TypeVar

from consensus.codec import keys, rowtree
from consensus.codec.corrections import are_corrected
from consensus.codec.current import CURRENT, TableUser
from consensus.codec.keys import HIGHEST, LOWEST, order_in
from consensus.codec.keys import order_of as order_of
from consensus.codec.pieces import nests_deeper
from consensus.codec.rowtree import Order, Tree
from consensus.runtime.logs import get_logger

log = get_logger("consensus.methods")

K = TypeVar("K")
V = TypeVar("V")

ROW_DEPTH_MAX: Final = 100
GROUP_CHARACTERS: Final = 16 * 1024
READS_MAX: Final = 1000
"""A query that reads more keys and ranges than this counts as reading its tables completely."""
GRAPH_START: Final = '{"$":"graph","$":["'

_SEPARATOR: Final = "\n"
"""Between the texts of key and row. JSON does not contain it."""
_GRAPH_ROW: Final = _SEPARATOR + GRAPH_START
_UNWRITTEN: Final = ""
_FIRST_ROWS_CHECKED: Final = 100
_replay: Final = threading.local()


class RowCodec(Protocol):
    """The part of ``ValueCodec`` that tables use."""

    def dumps(self, value: Any) -> str: ...
    def loads(self, text: str) -> Any: ...
    def graph_text(self, value: Any) -> tuple[str, bool]: ...


def _digest(text: str | None) -> int:
    """Return the hash of a key and its row. It ignores whether equal objects are one object."""
    if not text:
        return 0
    if _GRAPH_ROW in text:
        return int(text.partition(_GRAPH_ROW)[2].partition('"')[0], 16)
    return int.from_bytes(hashlib.sha256(text.encode()).digest())


def _pair_text(key_text: str, row: Any, codec: RowCodec, shares: bool) -> str:
    """Return the text of a key and its row; with ``shares``, one object stays one object."""
    graph, is_cyclic = codec.graph_text(row) if shares else ("", False)
    row_text = graph if is_cyclic else codec.dumps(row)
    text = f"{key_text}{_SEPARATOR}{row_text}"
    if not graph:
        return text
    return f'{key_text}{_GRAPH_ROW}{_digest(text):x}",{json.dumps(graph)}]}}'


def _check_pair(text: str, codec: RowCodec) -> None:
    """Raise ``TypeError`` if a snapshot with a result of ``_pair_text`` could not be read."""
    if len(text) > ROW_DEPTH_MAX and nests_deeper(text.encode(), ROW_DEPTH_MAX):
        raise TypeError(f"a row of a Table nests deeper than {ROW_DEPTH_MAX} levels")
    if '{"$":' in (row_text := text.partition(_SEPARATOR)[2]):
        try:
            codec.loads(row_text)
        except MemoryError:
            raise
        except Exception as error:
            raise TypeError(f"a row of a Table could not be read back: {error}") from None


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
    """Consecutive rows of a snapshot."""

    def __init__(self, decoded_keys: list[Any], texts: list[str]) -> None:
        self.orders = list(map(order_of, decoded_keys))
        self.texts = texts
        self.digest = sum(map(_digest, texts))

    @classmethod
    def of_pairs(cls, pairs: list[list[Any]], codec: RowCodec, shares: bool) -> RowGroup:
        """Encode decoded keys and rows again, because their classes may have changed."""
        texts = [_pair_text(codec.dumps(key), row, codec, shares) for key, row in pairs]
        return cls([key for key, _ in pairs], texts)

    @classmethod
    def of_texts(cls, key_texts: list[str], row_texts: list[str], codec: RowCodec) -> RowGroup:
        """Keep the stored texts of keys and rows whose classes are unchanged."""
        texts = list(map(_SEPARATOR.join, zip(key_texts, row_texts, strict=True)))
        return cls(codec.loads(f"[{','.join(key_texts)}]"), texts)


class _ItemsView(ItemsView[K, V]):
    _mapping: Table[K, V]

    def __reversed__(self) -> Iterator[tuple[K, V]]:
        return self._mapping.range(reverse=True)


class _KeysView(KeysView[K]):
    _mapping: Table[K, Any]

    def __reversed__(self) -> Iterator[K]:
        return reversed(self._mapping)


class _ValuesView(ValuesView[V]):
    _mapping: Table[Any, V]

    def __reversed__(self) -> Iterator[V]:
        return (row for _, row in self._mapping.range(reverse=True))


class Table(MutableMapping[K, V]):
    """A mapping for an attribute with many rows. No cost of a command grows with its size.

    ::

        class Shop(MethodMachine):
            def __init__(self) -> None:
                self.orders: Table[int, Order] = Table()

            @command
            def pay(self, number: int) -> None:
                self.orders[number].paid = True

    It differs from a ``dict`` mainly in two ways. Iteration is in the order of the keys. A row
    belongs to the table only until the command ends; the next command gets a new object.

    Args:
        rows: the first rows, as a mapping or as pairs of key and row.
    """

    __slots__ = ("_before", "_codec", "_is_replicated", "_open", "_rows", "_shares", "_writer")

    def __init__(self, rows: Mapping[K, V] | Iterable[tuple[K, V]] = (), /) -> None:
        self._open: dict[Order, tuple[K, V]] = {}
        self._codec: RowCodec | None = None
        self._writer: TableUser | None = None
        self._is_replicated = False
        """Whether other threads may read it, so that no row is opened outside a command."""
        self._shares = False
        """Whether rows that are encoded outside a command can be graphs. The rows of a machine's
        ``__init__`` cannot: members encode them at different indexes, before or after the group's
        activation, and must get the same result."""
        first_orders: dict[Order, Order] = {}
        for key, row in rows.items() if isinstance(rows, Mapping) else rows:
            order = order_of(key)
            if keys.classes_in(order) and not are_corrected():
                order = first_orders.setdefault(keys.without_classes(order), order)
            self._open[order] = self._open.get(order, (key,))[0], row
        orders = sorted(self._open)
        tree = rowtree.of_nodes(rowtree.nodes_of(0, orders, [_UNWRITTEN] * len(orders)))
        self._rows = Rows(tree, len(orders))
        if (running := CURRENT.get()) is not None and running.may_change:
            self._join(running)
        self._before = Rows()
        """The content to which a command returns if one of its rows cannot be encoded."""

    def __getitem__(self, key: K) -> V:
        order = order_in(self._rows.tree, key)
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
        self._use_to_change(order := order_in(self._rows.tree, key))
        if rowtree.find(self._rows.tree, order) is None:
            self._rows = self._rows.with_text(order, None, _UNWRITTEN)
        self._open[order] = self._open.get(order, (key,))[0], row

    def __delitem__(self, key: K) -> None:
        self._use_to_change(order := order_in(self._rows.tree, key))
        if (text := rowtree.find(self._rows.tree, order)) is None:
            raise KeyError(key)
        self._rows = self._rows.with_text(order, text, None)
        self._open.pop(order, None)

    def __contains__(self, key: object) -> bool:
        self._use(order := order_in(self._rows.tree, key))
        return rowtree.find(self._rows.tree, order) is not None

    def __len__(self) -> int:
        self._use(None)
        return self._rows.size

    def __iter__(self) -> Iterator[K]:
        return self._keys(LOWEST, HIGHEST, False)

    def __reversed__(self) -> Iterator[K]:
        return self._keys(LOWEST, HIGHEST, True)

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

        Raises:
            TypeError: the table has keys, and none of them is of the kind of a limit.
        """
        first = LOWEST if start is None else self._limit(start)
        end = HIGHEST if stop is None else self._limit(stop)
        classes = keys.common_classes(start, stop) if keys.classes_in(first) else ()
        return ((key, self[key]) for key in self._keys(first, end, reverse, classes))

    def prefix(self, *parts: Any, reverse: bool = False) -> Iterator[tuple[K, V]]:
        """Yield the keys that are tuples and begin with ``parts``, each with its row.

        Raises:
            TypeError: the table has keys, and none of them has parts of these kinds.
        """
        order = self._limit(parts)
        first, classes = keys.without_classes(order), keys.classes_in(order)
        return ((key, self[key]) for key in self._keys(first, (*first, HIGHEST), reverse, classes))

    def keys(self) -> _KeysView[K]:
        """Return a view of the keys."""
        return _KeysView(self)

    def values(self) -> _ValuesView[V]:
        """Return a view of the rows."""
        return _ValuesView(self)

    def items(self) -> _ItemsView[K, V]:
        """Return a view of the pairs of key and row."""
        return _ItemsView(self)

    @classmethod
    def fromkeys(cls, iterable: Iterable[K], value: Any = None, /) -> Self:
        """Return a table with the same row under each key."""
        return cls((key, value) for key in iterable)

    def copy(self) -> Self:
        """Return a table with copies of the rows."""
        return copy.copy(self)

    def __or__(self, other: Mapping[K, V]) -> Self:
        return self.copy().__ior__(other) if isinstance(other, Mapping) else NotImplemented

    def __ror__(self, other: Mapping[K, V]) -> Self:
        return type(self)(other).__ior__(self) if isinstance(other, Mapping) else NotImplemented

    def __ior__(self, other: Mapping[K, V]) -> Self:
        self.update(other)
        return self

    def clear(self) -> None:
        """Remove all rows."""
        self._use_to_change(LOWEST)
        self._rows, self._open = Rows(), {}

    def __copy__(self) -> Self:
        return self.__deepcopy__({})

    def __deepcopy__(self, copies: dict[int, Any]) -> Self:
        """Return a table that shares the encoded rows."""
        self._note((LOWEST, HIGHEST))
        other = copies[id(self)] = object.__new__(type(self))
        other._rows, other._before, other._codec = self._rows, self._rows, self._codec
        other._shares = self._shares
        other._open = copy.deepcopy(self._open, copies) if self._open else {}
        running: TableUser | None = CURRENT.get()
        is_of_command = running is not None and running.may_change
        other._writer, other._is_replicated = None, self._is_replicated and is_of_command
        if running is not None and self._writer is running:
            other._join(running)
            other._before = self._before
        return other

    def _limit(self, key: Any) -> Order:
        """Return the order of a limit or prefix."""
        order = order_of(key)
        if not are_corrected():
            return keys.without_classes(order)
        try:
            keys.check_limit(self._rows.tree, order)
        except TypeError:
            self._note((LOWEST, HIGHEST))
            raise
        return order

    def _keys(
        self, start: Order, stop: Order, reverse: bool, classes: tuple[str, ...] = ()
    ) -> Iterator[K]:
        """Yield the keys that existed at the first step and still exist.

        ``classes`` selects the keys whose first enumerations have these names.
        """
        self._use((start, stop), is_range=True)
        tree = self._rows.tree
        for order, first_text in rowtree.items(tree, start, stop, reverse):
            if classes and keys.classes_in(order)[: len(classes)] != classes:
                continue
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
            reads.add(read if len(reads) < READS_MAX else (LOWEST, HIGHEST))

    def _join(self, running: TableUser) -> None:
        self._writer, self._before = running, self._rows
        if running.tables is None:
            running.tables = UsedTables(running)
        running.tables.tables.append(self)
        running.tables._is_encoded = False

    def _close(self, running: TableUser) -> None:
        codec = self._codec or type(running.machine)._raftyard_methods.codec.for_rows()
        Context().run(self._encoded, codec)  # as a snapshot or hash would have encoded them

    def _with_open_rows(self, codec: RowCodec) -> Rows:
        shares = self._shares if self._writer is None else are_corrected()
        rows, changes = self._rows, {}
        for order, (key, row) in self._open.items():
            old = rowtree.find(rows.tree, order)
            key_text = old.partition(_SEPARATOR)[0] if old else codec.dumps(key)
            if (text := _pair_text(key_text, row, codec, shares)) != old:
                _check_pair(text, codec)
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
        self._note((LOWEST, HIGHEST))
        rows = self._with_open_rows(codec) if self._open else self._rows
        if self._writer is None:
            first_rows = () if self._shares else islice(self._open.values(), _FIRST_ROWS_CHECKED)
            if any(codec.graph_text(row)[0] for _, row in first_rows):
                log.warning(
                    "a row that no command has stored, such as one from __init__, has one object "
                    "in several places. The Table stores copies. Store that row in a command"
                )
            self._rows, self._open, self._codec = rows, {}, codec
        return rows


Read = tuple[Order, Order | None] | None
"""A range of keys, one key with None, or None for the size."""


def table_of(content: list[Any], codec: RowCodec, shares: bool) -> Table[Any, Any]:
    """Return the table for the content of its tag; see ``Table._shares``."""
    table: Table[Any, Any]
    if not content or type(content[0]) is not RowGroup:
        table = Table(content)
        table._shares = shares
        return table
    orders = [order for group in content for order in group.orders]
    texts = [text for group in content for text in group.texts]
    digest = sum(group.digest for group in content)
    if not all(map(operator.lt, orders, islice(orders, 1, None))):  # a class of keys has changed
        by_order = dict(zip(orders, texts, strict=True))
        orders = sorted(by_order)
        texts = [by_order[order] for order in orders]
        digest = sum(map(_digest, texts))
    table = Table()
    tree = rowtree.of_nodes(rowtree.nodes_of(0, orders, texts))
    table._rows = table._before = Rows(tree, len(texts), digest)
    table._codec, table._shares = codec, True
    mark_replicated(table)
    return table


def encoded_rows(table: Table[Any, Any], codec: RowCodec) -> Rows:
    """Return the content of a table. Open rows are closed unless a command is using them.

    Raises:
        TypeError: an open row cannot be encoded.
    """
    return table._encoded(codec)


def mark_replicated(table: Table[Any, Any]) -> None:
    """Note that a table is a part of a member's state, unless this thread runs a replay."""
    table._is_replicated = not getattr(_replay, "is_running", False)


@contextlib.contextmanager
def replaying() -> Iterator[None]:
    """Let the program change the tables that this thread loads or uses in the block.

    No other thread reads the state of a replay, so its rows can stay open outside commands.
    """
    _replay.is_running = True
    try:
        yield
    finally:
        _replay.is_running = False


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
                table._is_replicated, table._shares = False, True
                if adapter.context is not None:
                    mark_replicated(table)
        if opened:
            adapter.kept_rows.check(running.machine, opened)
