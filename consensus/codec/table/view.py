"""``TableView``: the rows of a table that have certain values, in the order of some fields.

A client uses no view, so the modules that do the work are imported at their first use.
"""

from __future__ import annotations

import copy
import sys
from collections.abc import ItemsView, Iterator, Mapping, ValuesView
from itertools import chain, islice
from typing import TYPE_CHECKING, Any, Final, TypeVar

from consensus.codec.current import is_in_query
from consensus.codec.table import keys, parts, rowtree
from consensus.codec.table.keys import HIGHEST, LOWEST
from consensus.codec.table.parts import NONE, UNORDERED, Entry, FieldPath, Fields, Kind
from consensus.codec.table.ranks import Rank
from consensus.codec.table.reads import EVERYTHING, ViewRead, note_read
from consensus.codec.table.rows import SEPARATOR
from consensus.codec.table.rowtree import Order, Tree

if TYPE_CHECKING:
    from consensus.codec.table.lookups import Source

K = TypeVar("K")
V = TypeVar("V")

NOT_STORABLE: Final = (
    "a view of a Table cannot be stored. Call where or order_by at each use, or store Table(view)"
)
_AFTER: Final = ()
"""An entry with this further item comes directly after that entry."""
_NO_KEYS: Final = (LOWEST, LOWEST)


class _Items(ItemsView[K, V]):
    _mapping: TableView[K, V]

    def __iter__(self) -> Iterator[tuple[K, V]]:
        return self._mapping._pairs(with_rows=True)

    def __deepcopy__(self, copies: dict[int, Any]) -> ItemsView[K, V]:
        return self._mapping.__deepcopy__(copies).items()


class _Values(ValuesView[V]):
    _mapping: TableView[Any, V]

    def __iter__(self) -> Iterator[V]:
        return (row for _, row in self._mapping._pairs(with_rows=True))

    def __deepcopy__(self, copies: dict[int, Any]) -> ValuesView[V]:
        return self._mapping.__deepcopy__(copies).values()


class TableView(Mapping[K, V]):
    """Some rows of a ``Table`` by their keys; the result of ``where`` and ``order_by``.

    A view always shows the table's present rows, and a command can change these rows in place. A
    loop visits once each row that matched at the loop's first step and is still in the table.
    A view cannot be stored. A caller receives it as a ``dict``.

    A use of a view raises ``TypeError`` if no class has a field of that name, or if a field has
    values besides None and none of them is of the wanted kind.
    """

    def __init__(self, table: Any) -> None:
        self._table: Source = table
        self._equal: dict[FieldPath, Entry] = {}
        """The part that each of these fields must have."""
        self._ordered: Fields = ()
        self._first: Entry = LOWEST
        self._end: Entry = HIGHEST
        """The limits of what follows the parts of ``_equal`` in an entry."""
        self._limit: Entry = NONE
        """One of the limits of ``order_by``."""
        self._limits_keys = False
        self._reverse = False

    def where(self, /, **values: Any) -> TableView[K, V]:
        """Return the rows whose fields have these values. ``owner__team`` is a nested field.

        Raises:
            TypeError: a value has no order, as a list or a record.
        """
        wanted = zip(parts.paths_of(values), map(parts.wanted_part, values.values()), strict=True)
        equal = self._equal | dict(wanted)
        if len(equal) < len(self._equal) + len(values):
            raise TypeError("a view can have only one value for each field")
        return self._with(_equal=equal)

    def order_by(
        self, *fields: str, start: Any = None, stop: Any = None, reverse: bool = False
    ) -> TableView[K, V]:
        """Return the rows in the order of some fields, and then of their keys.

        Args:
            fields: names such as "due" or "owner.team".
            start: the lowest value of the first field, or the lowest key if no field is given.
            stop: the value after the highest one. A limit selects only values of its own kind.
            reverse: begin with the highest value.
        """
        if self._ordered or self._limits_keys:
            raise TypeError("order_by and count_by cannot follow order_by or page")
        view = self._with(_ordered=parts.paths_of(fields), _reverse=bool(reverse))
        if start is not None or stop is not None:
            view._limit = parts.wanted_part(stop if start is None else start)
            view._limits_keys = not fields
            rank = parts.rank_of(view._limit)
            view._first = (rank,) if start is None else view._limit
            view._end = (rank + 1,) if stop is None else parts.wanted_part(stop)
            if stop is not None and parts.kinds_in(view._end) != parts.kinds_in(view._limit):
                raise TypeError("start and stop must be of the same kind")
        return view

    def count_by(self, field: str) -> dict[Any, int]:
        """Return the number of rows for each value of a field, in the order of the values.

        Raises:
            TypeError: some values have no order.
        """
        view = self.order_by(field)
        tree, first, end = view._range()
        view._note(with_rows=False)
        counts: dict[Any, int] = {}
        while item := next(rowtree.items(tree, first, end), None):
            entry, _ = item
            if parts.last_field(entry) == UNORDERED:
                raise TypeError(f"some values of {field} have no order, so they cannot be counted")
            first = (*parts.without_key(entry), *HIGHEST)
            value = view._value(parts.last_order(entry), view._ordered[0])
            # The two local times of a repeated hour have different orders, but are equal keys.
            counts[value] = counts.get(value, 0) + rowtree.count(tree, entry, first)
        return counts

    def page(self, limit: int, after: str | None = None) -> tuple[Mapping[K, V], str | None]:
        """Return at most ``limit`` rows, and the cursor of the next page; None after the last page.

        A query that returns these rows sends their stored texts, and does not decode them.

        Args:
            limit: the number of rows.
            after: a cursor. It is text for a URL, and is valid on each member at any later time.

        Raises:
            ValueError: ``after`` is no cursor of this order, or ``limit`` is not positive.
        """
        from consensus.codec.table import cursors

        if not isinstance(limit, int) or limit < 1:
            raise ValueError("the limit of a page must be a whole number, and at least 1")
        view = self
        if after is not None:
            view = self._cut(cursors.parts_of(after, self._ordered), keeps_front=False)
        found = list(islice(view._items(), min(limit, sys.maxsize - 1) + 1))
        cursor = None
        if len(found) > limit:
            last, following = (self._position(self._order(entry)) for entry, _ in found[-2:])
            view._cut(following, keeps_front=True)._note(with_rows=False)
            view = view._cut(last, keeps_front=True)
            cursor = cursors.cursor_of(last, self._ordered)
        else:
            view._note(with_rows=False)
        # In a command, later changes must not move rows into the page or out of it.
        return view if is_in_query() else dict(view.items()), cursor

    def items(self) -> _Items[K, V]:
        """Return the pairs of key and row."""
        return _Items(self)

    def values(self) -> _Values[V]:
        """Return the rows."""
        return _Values(self)

    def __len__(self) -> int:
        found = self._range(counts=True)
        self._note(with_rows=False)
        return rowtree.count(*found)

    def __bool__(self) -> bool:
        found = self._range(counts=True)
        self._note(with_rows=False)
        return any(rowtree.items(*found))

    def __iter__(self) -> Iterator[K]:
        return (key for key, _ in self._pairs(with_rows=False))

    def __reversed__(self) -> Iterator[K]:
        return iter(self._with(_reverse=not self._reverse))

    def __contains__(self, key: object) -> bool:
        order = keys.order_in(self._table._rows.tree, key)
        self._table._use(order)
        if rowtree.find(self._table._rows.tree, order) is not None:
            equal = {path: parts.value_part(self._value(order, path)) for path in self._equal}
            if equal == self._equal and self._first <= self._position(order) < self._end:
                return True
        self._range(counts=True)  # the cause may be a mistake in the arguments
        return False

    def __getitem__(self, key: K) -> V:
        if key not in self:
            raise KeyError(key)
        table = self._table
        order = keys.order_in(table._rows.tree, key)
        row: V = table._row(key, order, self._text(order), table._use(order))
        return row

    def __repr__(self) -> str:
        names = ", ".join(map(".".join, (*self._equal, *self._ordered)))
        return f"<TableView by {names or 'key'}>"

    def __deepcopy__(self, copies: dict[int, Any]) -> dict[K, V]:
        rows = dict(self.items())
        return copy.deepcopy(rows, copies) if self._table._open else rows

    def _with(self, **changes: Any) -> TableView[K, V]:
        other: TableView[K, V] = object.__new__(TableView)
        other.__dict__ = self.__dict__ | changes
        return other

    def _cut(self, position: Entry, *, keeps_front: bool) -> TableView[K, V]:
        """Return the rows up to and including a position, or those after it."""
        border = position if self._reverse else (*position, _AFTER)
        if keeps_front == self._reverse:
            return self._with(_first=max(self._first, border), _limits_keys=True)
        return self._with(_end=min(self._end, border), _limits_keys=True)

    def _limits(self, equal: Fields) -> tuple[Entry, Entry]:
        """Return the first entry and the end, for an index that begins with these fields."""
        prefix = tuple(chain.from_iterable(map(self._equal.__getitem__, equal)))
        return prefix + self._first, prefix + self._end

    def _note(self, *, with_rows: bool) -> None:
        equal = tuple(self._equal)
        note_read(self._table, ViewRead(*self._limits(equal), equal + self._ordered, with_rows))

    def _range(self, *, counts: bool = False) -> tuple[Tree, Entry, Entry]:
        """Check the arguments, and return a tree with the limits of the view in it."""
        from consensus.codec.table import lookups

        table, equal, ordered = self._table, self._equal, self._ordered
        table._use(_NO_KEYS, is_range=True)
        try:
            if self._limit is not NONE and not ordered:
                self._check_key_limit()
            if not equal and not ordered:
                return table._rows.tree, _as_order(self._first), _as_order(self._end)
            counts = counts and not self._limits_keys
            fields = lookups.find_index(table._rows.indexes, equal, ordered, counts=counts)
            fields = fields or (*equal, *ordered)
            index = lookups.present_index(table, fields)
            for path, wanted in self._wanted_kinds():
                at = fields.index(path)
                lookups.check_field(table, path, {each[at] for each in index.kinds}, wanted)
        except TypeError:
            note_read(table, EVERYTHING)
            raise
        return index.tree, *self._limits(fields[: len(equal)])

    def _wanted_kinds(self) -> Iterator[tuple[FieldPath, Kind]]:
        for path, part in self._equal.items():
            yield path, parts.kind_of(part)
        for at, path in enumerate(self._ordered):
            yield path, parts.kind_of(NONE if at else self._limit)

    def _check_key_limit(self) -> None:
        rank = parts.rank_of(self._limit)
        if rank > Rank.ENUM:
            raise TypeError(f"a key of a Table cannot be {parts.describe_kind(rank)}")
        keys.check_limit(self._table._rows.tree, parts.last_order(self._limit))

    def _items(self) -> Iterator[tuple[Entry, str]]:
        return rowtree.items(*self._range(), self._reverse)

    def _order(self, entry: Entry) -> Order:
        """Return the key's order for an item of ``_items``."""
        return parts.last_order(entry) if self._equal or self._ordered else entry

    def _pairs(self, *, with_rows: bool) -> Iterator[tuple[K, Any]]:
        table, items = self._table, self._items()
        self._note(with_rows=with_rows)
        may_open = with_rows and not is_in_query()
        for entry, _ in items:
            order = self._order(entry)
            if (text := rowtree.find(table._rows.tree, order)) is not None:
                key = self._key(order, text)
                opens = may_open and table._use(order)
                yield key, table._row(key, order, text, opens) if with_rows else None

    def _text(self, order: Order) -> str:
        return rowtree.find(self._table._rows.tree, order) or ""

    def _key(self, order: Order, text: str) -> Any:
        codec: Any = self._table._codec
        return codec.loads(text.partition(SEPARATOR)[0]) if text else self._table._open[order][0]

    def _value(self, order: Order, path: FieldPath) -> Any:
        from consensus.codec.table import lookups, probes

        if opened := self._table._open.get(order):
            return probes.value_in(opened[1], path)
        return lookups.reader_of(self._table).value(self._text(order), path)

    def _position(self, order: Order) -> Entry:
        """Return a row's entry without the parts of ``_equal``.

        It is read from the row, because an index can have 1 on one member and 1.0 on another.
        """
        values = [self._value(order, path) for path in self._ordered]
        values.append(self._key(order, self._text(order)))
        return tuple(chain.from_iterable(map(parts.value_part, values)))


def _as_order(limit: Entry) -> Order:
    """Return a limit for the tree of the rows, which serves as the index without fields."""
    return (*limit[1], *limit[2:]) if len(limit) > 1 and type(limit[1]) is tuple else limit


def stored_texts(view: TableView[Any, Any]) -> list[str] | None:
    """Return the texts of a view's keys with their rows; None if they may be out of date."""
    items = view._items()
    view._note(with_rows=True)
    if view._table._open:
        return None
    return [text or view._text(parts.last_order(entry)) for entry, text in items]


def check_view(result: Any) -> None:
    """If a method has returned a view with a mistake, raise the error as that of the method."""
    if type(result) is TableView:
        result._range()
