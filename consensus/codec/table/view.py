"""``TableView``: the filtered or sorted rows that ``Table.where`` and ``Table.order_by`` return.

A view only stores its arguments, and looks up its rows whenever it is used. In a query, a page is a
view too, limited to fixed keys, so that its rows can be sent without decoding them.

Clients never use views, so ``evaluation``, which does the work, is imported on first use.
"""

from __future__ import annotations

import copy
from collections.abc import ItemsView, Iterable, Iterator, KeysView, Mapping, ValuesView
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar

from consensus.codec.current import CURRENT, is_in_query, is_watched
from consensus.codec.table import keys, parts, rowtree
from consensus.codec.table.parts import NONE
from consensus.codec.table.paths import in_release
from consensus.codec.table.reads import ViewRead, note_read
from consensus.codec.table.rows import Rows
from consensus.codec.table.rowtree import Order
from consensus.codec.table.selection import Found, LookupPurpose, Selection
from consensus.runtime.behaviours import (
    EXTENDED_VIEWS,
    TUPLE_AND_FRACTION_LOOKUPS,
    UNIQUE_CONSTRAINTS,
)
from consensus.runtime.releases import NEWEST_RELEASE

if TYPE_CHECKING:
    from consensus.codec.table import evaluation
else:
    evaluation = None

K = TypeVar("K")
V = TypeVar("V")

NOT_STORABLE: Final = (
    "a view of a Table cannot be stored. Call where or order_by at each use, or store Table(view)"
)
_ALL_ROWS: Final = Selection()


class _Page(NamedTuple):
    """The fixed set of rows to which ``page`` has limited a view in a query."""

    selection: Selection
    texts: dict[Order, str]
    read: ViewRead
    rows: dict[Order, Any]
    """The rows that the query has decoded, and may have changed."""
    content: Rows
    """The table's content when the page was created."""


class _Keys(KeysView[K]):
    _mapping: TableView[K, Any]

    def __reversed__(self) -> Iterator[K]:
        return reversed(self._mapping)

    def __deepcopy__(self, copies: dict[int, Any]) -> list[K]:
        return list(self)


class _Items(ItemsView[K, V]):
    _mapping: TableView[K, V]

    def __iter__(self) -> Iterator[tuple[K, V]]:
        return self._mapping._pairs(with_rows=True)

    def __reversed__(self) -> Iterator[tuple[K, V]]:
        return iter(self._mapping._reversed_for(self).items())

    def __deepcopy__(self, copies: dict[int, Any]) -> Any:
        if not self._mapping._is_extended:
            return self._mapping.__deepcopy__(copies).items()
        return self._mapping._copy_of(self, copies)


class _Values(ValuesView[V]):
    _mapping: TableView[Any, V]

    def __iter__(self) -> Iterator[V]:
        return (row for _, row in self._mapping._pairs(with_rows=True))

    def __reversed__(self) -> Iterator[V]:
        return iter(self._mapping._reversed_for(self).values())

    def __deepcopy__(self, copies: dict[int, Any]) -> Any:
        if not self._mapping._is_extended:
            return self._mapping.__deepcopy__(copies).values()
        return self._mapping._copy_of(self, copies)


class TableView(Mapping[K, V]):
    """A filtered or sorted view of a ``Table``, as returned by ``where`` and ``order_by``.

    A view maps keys to rows. It always reflects the table's current content, and a command can
    modify its rows in place. If you change the table while looping over a view, the loop visits
    each row once that matched when the loop started and has not been deleted since.

    You cannot store a view in the state. If a command or query returns a view, the caller receives
    a ``dict``. The results of ``keys()``, ``values()`` and ``items()`` arrive as lists.

    Using a view raises ``TypeError`` if the row class has no field with the given name, if you
    compare a field with a different kind of value, or if you sort by a field whose values cannot be
    ordered.
    """

    _selection = _ALL_ROWS
    _page: _Page | None = None
    _found: tuple[Rows, Found] | None = None
    """The last result in a query, and the content of the table at that time."""
    _release = NEWEST_RELEASE
    """The active release if a command has created the view. Queries follow the newest rules."""

    def __init__(self, table: Any) -> None:
        global evaluation
        if evaluation is None:
            from consensus.codec.table import evaluation
        self._table = table
        if (running := CURRENT.get()) is not None:
            if running.may_change:
                self._release = running.time.release
            running.has_views = self._is_extended

    @property
    def _is_extended(self) -> bool:
        return EXTENDED_VIEWS.applies_in(self._release)

    def _wanted_part(self, value: Any) -> parts.Entry:
        return parts.wanted_part(value, TUPLE_AND_FRACTION_LOOKUPS.applies_in(self._release))

    def where(self, /, **values: Any) -> TableView[K, V]:
        """Return the rows whose fields equal the given values.

        Use a double underscore for a nested field, as in ``owner__team``.

        If a field is a list or a set, or is nested inside one, the row matches when any element
        matches. The same applies to a plain tuple, unless the value that you look up is also a
        tuple.

        Raises:
            TypeError: a value cannot be ordered, for example a list or a record.
        """
        paths = in_release(self._release, parts.paths_of(values))
        wanted = zip(paths, map(self._wanted_part, values.values()), strict=True)
        earlier, *further = self._selection
        equal = dict(earlier)
        equal.update(wanted)
        if len(equal) < len(earlier) + len(values):
            raise TypeError("a view can have only one value for each field")
        return self._with(Selection(equal, *further))

    def order_by(
        self, *fields: str, start: Any = None, stop: Any = None, reverse: bool = False
    ) -> TableView[K, V]:
        """Return the rows sorted by the given fields, with ties broken by key.

        Args:
            fields: field names such as "due" or "owner.team". A leading minus sign, as in "-due",
                sorts in descending order.
            start: the inclusive lower bound for the first field, or for the key if you give no
                field.
            stop: the exclusive upper bound. Either bound selects only values of its own kind, so a
                numeric bound selects only numbers.
            reverse: reverse the sort direction of every field and of the key.
        """
        selection = self._selection
        if selection.ordered or selection.limit is not NONE or self._page:
            raise TypeError("order_by and count_by cannot follow order_by or page")
        if isinstance(reverse, tuple | list) and self._is_extended:
            raise TypeError('reverse is True or False. For one field, write order_by("a", "-b")')
        names = tuple(map(parts.without_sign, fields)) if self._is_extended else fields
        ordered, reverse = in_release(self._release, parts.paths_of(names)), bool(reverse)
        has_signs = (name != field for name, field in zip(names, fields, strict=True))
        descending = (*(has_sign != reverse for has_sign in has_signs), reverse)
        if start is None and stop is None:
            return self._with(Selection(selection.equal, ordered, descending))
        limit = self._wanted_part(stop if start is None else start)
        rank = parts.rank_of(limit)
        first = (rank,) if start is None else limit
        end = (rank + 1,) if stop is None else self._wanted_part(stop)
        if stop is not None and parts.kind_of(end) != parts.kind_of(limit):
            raise TypeError("start and stop must be of the same kind")
        return self._with(Selection(selection.equal, ordered, descending, first, end, limit))

    def count_by(self, field: str) -> dict[Any, int]:
        """Return the number of rows for each value of a field, sorted by value.

        If the field is a list or a set, the row counts once for each distinct element.

        Raises:
            TypeError: some of the values cannot be ordered.
        """
        view = self.order_by(field)
        found = view._find(LookupPurpose.GROUPS)
        view._note(with_rows=False)
        return evaluation.count_groups(self._table, found, field)

    def one(self) -> V:
        """Return the only row, as in ``users.where(email=email).one()``.

        Raises:
            KeyError: the view has no row.
            ValueError: it has several rows.
        """
        rows = self._first_rows(2, "one")
        if not rows:
            raise KeyError("no row matches the lookup")
        if len(rows) > 1:
            raise ValueError("several rows match the lookup. Use first() to get the first one")
        return rows[0]

    def first(self) -> V | None:
        """Return the first row in the view's order, or None if the view has no row."""
        return next(iter(self._first_rows(1, "first")), None)

    def _first_rows(self, count: int, method: str) -> list[V]:
        if not UNIQUE_CONSTRAINTS.applies_in(self._release):  # as on an earlier member
            raise AttributeError(
                f"a command can use {method}() only with Raftyard 0.13 on all members. Upgrade and "
                "start them, then call again"
            )
        return list(islice(self.values(), count))

    def page(self, limit: int, after: str | None = None) -> tuple[Mapping[K, V], str | None]:
        """Return up to ``limit`` rows and a pagination cursor, which is None on the last page.

        From your query, return the page's ``values()`` or ``items()``, which reach the caller as a
        list in the same order. Rows that the query has not accessed are then sent in their
        serialized form, without being decoded.

        Args:
            limit: the maximum number of rows.
            after: the cursor that came with the previous page. A cursor is a URL-safe string that
                works on every member and does not expire.

        Raises:
            ValueError: ``after`` is not a cursor for this table and sort order, a new release has
                changed the values that the cursor contains, or ``limit`` is not positive.
        """
        if not isinstance(limit, int) or limit < 1:
            raise ValueError("the limit of a page must be a whole number, and at least 1")
        table, selection, release = self._table, self._selection, self._release
        cursor = None if after is None else evaluation.parse_cursor(after, selection, release)
        texts, since, last = evaluation.page_items(table, self._find(), limit, cursor, release)
        page = self._with(selection)
        rows = self._page.rows if self._page else {}
        read = selection.read(since, last, with_rows=True)
        page._page = _Page(selection, texts, read, rows, table._rows)
        following = evaluation.cursor_of(table, selection, last) if last else None
        if is_in_query():
            return page, following
        # In a command, later changes must not move rows into the page or out of it.
        return dict(page.items()), following

    def cursor(self, key: K) -> str:
        """Return a cursor that makes ``page`` continue after the row with this key.

        For example, keep the cursor of the last row to fetch, later on, any new rows that sort
        after it. To get the previous page, reverse the order and use the cursor of the current
        page's first row.

        Raises:
            KeyError: the table has no such key.
        """
        if not self._is_extended:  # the class of the error is that of earlier members
            raise AttributeError(
                "a command can use cursor() only with Raftyard 0.8 on all members. Upgrade and "
                "start them, then call again"
            )
        check_view(self)
        if key not in self._table:
            raise KeyError(key)
        order = keys.order_in(self._table._rows.tree, key)
        return evaluation.cursor_of_row(self._table, self._selection, order)

    def keys(self) -> KeysView[K]:
        """Return the keys."""
        return _Keys(self) if self._is_extended else KeysView(self)

    def items(self) -> _Items[K, V]:
        """Return the (key, row) pairs."""
        return _Items(self)

    def values(self) -> _Values[V]:
        """Return the rows."""
        return _Values(self)

    def __len__(self) -> int:
        found = self._find(LookupPurpose.NUMBER)
        self._note(with_rows=False)
        return rowtree.count(found.tree, *found.bounds())

    def __bool__(self) -> bool:
        found = self._find(LookupPurpose.NUMBER)
        self._note(with_rows=False)
        return any(rowtree.items(found.tree, *found.bounds()))

    def __iter__(self) -> Iterator[K]:
        return (key for key, _ in self._pairs(with_rows=False))

    def __reversed__(self) -> Iterator[K]:
        return iter(self._reversed())

    def __contains__(self, key: object) -> bool:
        table = self._table
        order = keys.order_in(table._rows.tree, key)
        table._use(order)
        if self._page and order not in self._page.texts:
            return False
        if evaluation.has_row(table, self._selection, order, self._release):
            return True
        self._find(LookupPurpose.NUMBER)  # the cause may be a mistake in the arguments
        return False

    def __getitem__(self, key: K) -> V:
        if key not in self:
            raise KeyError(key)
        table = self._table
        order = keys.order_in(table._rows.tree, key)
        return self._row(key, order, evaluation.text_of(table, order), table._use(order))

    def __repr__(self) -> str:
        names = ", ".join(map(".".join, self._selection.fields))
        return f"<TableView by {names or 'key'}>"

    def __deepcopy__(self, copies: dict[int, Any]) -> Any:
        return self._copy_of(self, copies)

    def _copy_of(self, view: Any, copies: dict[int, Any]) -> Any:
        """Return a deep copy of ``view``, which is ``self`` or its ``values()`` or ``items()``.

        The copy is normally a ``dict`` or list of the rows. If the whole state machine is being
        copied for an undo, the copy is a view of the copied table. ``copies`` is the memo of
        ``deepcopy``.
        """
        running = CURRENT.get()
        if (
            running
            and id(running.machine) in copies
            and EXTENDED_VIEWS.applies_in(running.time.release)
        ):
            # The state is copied for an undo, which must not turn a stored view into a dict.
            other = self._with(self._selection)
            other._table = copy.deepcopy(self._table, copies)
            return other if view is self else type(view)(other)
        content = content_of(view)
        may_be_shared = self._table._open or (self._page and self._page.rows)
        return copy.deepcopy(content, copies) if may_be_shared else content

    def _with(self, selection: Selection) -> TableView[K, V]:
        other: TableView[K, V] = object.__new__(TableView)
        other._table, other._selection = self._table, selection
        other._page, other._release = self._page, self._release
        return other

    def _reversed(self) -> TableView[K, V]:
        descending = tuple(not each for each in self._selection.descending)
        return self._with(self._selection._replace(descending=descending))

    def _reversed_for(self, view: Any) -> TableView[K, V]:
        if not self._is_extended:
            raise TypeError(f"'{type(view).__name__}' object is not reversible")
        return self._reversed()

    def _note(self, *, with_rows: bool) -> None:
        """Record that the running query has read this view, if a caller is watching its result.

        Such a query is rerun when a row enters or leaves the view, which is enough for
        ``len(view)``. With ``with_rows``, it is also rerun when the content of one of the rows
        changes.
        """
        if not is_watched():
            return
        if self._page is None:
            note_read(self._table, self._selection.read(with_rows=with_rows))
        elif with_rows or self._page.selection is not self._selection:  # ``where`` reads the rows
            note_read(self._table, self._page.read)

    def _find(self, purpose: str = LookupPurpose.ROWS) -> Found:
        """Validate the view's arguments, and look up its rows.

        ``purpose`` says whether the caller needs the rows, their number, or counts for
        ``count_by``. In a query, the result can be reused as long as the table has not changed.
        """
        table, selection, page = self._table, self._selection, self._page
        if self._found is not None and not table._open:
            rows, found = self._found
            if rows is table._rows:
                return found
        if page is None or selection.equal is not page.selection.equal:
            found = evaluation.find(table, selection, purpose, self._release)
        if page is not None:
            found = evaluation.find_among(table, selection, page.texts)
        if (page or purpose == LookupPurpose.ROWS) and not table._open and is_in_query():
            self._found = table._rows, found
        return found

    def _items(self) -> Iterable[tuple[Order, str]]:
        """Return a pair for each row in the view, in the same order as the rows.

        The pair has the sort key of the row's key, and the serialized row, or "" if the lookup has
        not read it.
        """
        if self._page and self._page.selection is self._selection:
            return self._page.texts.items()
        return self._find().rows()

    def _pairs(self, *, with_rows: bool) -> Iterator[tuple[K, Any]]:
        table, items = self._table, self._items()
        self._note(with_rows=with_rows)
        may_open = with_rows and not is_in_query()
        for order, _ in items:
            if (text := rowtree.find(table._rows.tree, order)) is not None:
                key = evaluation.key_of(table, order, text)
                opens = may_open and table._use(order)
                yield key, self._row(key, order, text, opens) if with_rows else None

    def _row(self, key: K, order: Order, text: str, opens: bool) -> V:
        row: V
        if self._page is None:
            row = self._table._row(key, order, text, opens)
        elif order in self._page.rows:
            row = self._page.rows[order]
        else:
            row = self._page.rows[order] = self._table._row(key, order, text, opens)
        return row


VIEW_CLASSES: Final = (TableView, _Keys, _Values, _Items)


def view_of(value: Any) -> TableView[Any, Any]:
    """Return the ``TableView`` behind an instance of ``VIEW_CLASSES``."""
    view: TableView[Any, Any] = value if type(value) is TableView else value._mapping
    return view


def content_of(value: Any) -> Any:
    """Return an instance of ``VIEW_CLASSES`` as a caller receives it, without copying its rows."""
    return dict(iter(value.items())) if type(value) is TableView else list(iter(value))


def stored_texts(view: TableView[Any, Any]) -> list[str] | None:
    """Return a view's serialized keys and rows; None if decoded rows may have been changed."""
    items, table, page = view._items(), view._table, view._page
    view._note(with_rows=True)
    if table._open or (page and (page.rows or page.content is not table._rows)):
        return None
    return rowtree.texts_of(table._rows.tree, items)


def check_view(value: Any) -> None:
    """Evaluate a view now, so that invalid arguments raise ``TypeError`` here."""
    if view_of(value)._page is None:
        view_of(value)._find()
