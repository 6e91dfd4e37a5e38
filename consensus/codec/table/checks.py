"""Rejects lookups that are probably mistakes, such as a misspelled field or a wrong value type.

Such a lookup would silently match nothing, or sort nothing. The *kind* of a value is the group of
types that it can be compared with, such as numbers, strings or the members of one enum.

A rejection fails the command, so it must be the same on all members. It therefore depends only on
the program and the rows:

- A field name is accepted if a class at that step of the path has it. The row classes come from the
  table's annotation. Without one, they are the classes of the current rows, and those that share a
  base class or a union with them. A field of another class that may become a row only causes a
  warning.
- A value is accepted if the field's annotation names its kind. Otherwise the rows decide: some row
  has that kind, or all have None.
- Programs store things that their annotations do not mention, so a *sample* of the first rows can
  justify a lookup too.

Each rule accepts a lookup if any of its sources does. So the cheap sources are asked first, and an
index is only a faster way to learn the kinds in all rows.

``fields`` and ``index`` are the index that the lookup uses: its fields and its content. With
``in_tuples``, a plain tuple has the kinds of its items, instead of the kind "tuple". An ``order``
is the sort key that identifies a row.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Set
from functools import partial
from typing import Final

from consensus.codec.current import CURRENT, active_release
from consensus.codec.table import parts, rowtree
from consensus.codec.table.field_types import ANY_DATETIME, FieldType, RowType, type_of_class
from consensus.codec.table.index import Index
from consensus.codec.table.parts import NONE, FieldPath, Fields, Kind, describe_kind
from consensus.codec.table.paths import follows
from consensus.codec.table.present import indexed_fields, note_use, present_index
from consensus.codec.table.ranks import Rank
from consensus.codec.table.row_classes import all_classes, class_of_row, sample
from consensus.codec.table.selection import Selection
from consensus.codec.table.source import Source, reader_of, usage_of, value_of
from consensus.runtime.behaviours import COMPILED_PROGRAMS, REJECTED_LOOKUP_OPERATORS

_DATETIMES: Final = frozenset({Rank.NAIVE_DATETIME, Rank.AWARE_DATETIME})
_WITHOUT_ORDER: Final = frozenset({Rank.NONE, Rank.UNORDERED})
_WITH_FIELDS: Final = frozenset({Rank.TUPLE, Rank.UNORDERED})
_OPERATORS: Final = frozenset(
    {"exact", "iexact", "gt", "gte", "lt", "lte", "ne", "in", "range", "isnull", "regex", "iregex"}
    | {"contains", "icontains", "startswith", "istartswith", "endswith", "iendswith"}
)
"""Suffixes that users know from ORMs. The results of logged commands depend on this set."""
_NO_ROWS: Final = RowType([])

Kinds = Set[Kind]


def begin(table: Source, selection: Selection, is_grouped: bool) -> LookupCheck | None:
    """Check the field names of a lookup, and return the checks that need an index.

    The result is None if the annotations already show that the whole lookup is valid.
    """
    running = CURRENT.get()
    declared = running and running.row_type_of(table)
    likely = declared or _type_of_first_row(table)
    kinds = tuple(map(parts.kind_of, selection.equal.values()))
    limit = None if selection.limit is NONE else parts.kind_of(selection.limit)
    if likely.accepts(tuple(selection.equal), kinds, selection.ordered, limit):
        return None
    warn = partial(_warn_of_name, table)
    check = LookupCheck(table, selection, declared, is_grouped=is_grouped, on_doubt=warn)
    check.check_names()
    return check


class LookupCheck:
    """The checks of one lookup: ``check_names`` before an index is chosen, ``check_kinds`` after.

    Args:
        declared: the row type from the table's annotation, if it has one.
        is_grouped: the lookup is a ``count_by``, whose field may hold lists, unlike a sort field.
        on_doubt: called with a field and an error message, instead of raising that error, if no
            current row has the field but a future row might.
    """

    def __init__(
        self,
        table: Source,
        selection: Selection,
        declared: RowType | None,
        *,
        is_grouped: bool = False,
        on_doubt: Callable[[FieldPath, str], None],
    ) -> None:
        self._on_doubt = on_doubt
        self._table = table
        self._selection = selection
        self._sorted = () if is_grouped else selection.ordered
        self._declared = declared
        self._likely = declared or _type_of_first_row(table)
        """The declared row type, or else that of the first row. It is cheap to get, and is enough
        to accept nearly all correct lookups."""

    def check_names(self) -> None:
        """Raise ``TypeError`` for an unknown field, or a sort field that is declared unsortable."""
        for path in self._selection.fields:
            if not self._likely.field(path).exists:
                self._check_name(path)
        for path in self._sorted:
            likely = self._likely.field(path)
            if not (likely.has_order or likely.is_open):
                self._check_declared_order(path)

    def check_kinds(self, fields: Fields, index: Index) -> None:
        """Raise ``TypeError`` if a value does not fit its field, or a sort field is not sortable.

        ``index``, on ``fields``, is the one that the lookup uses. It knows the kinds in all rows.
        """
        for path, part in self._selection.equal.items():
            in_tuples = parts.looks_into_tuples(path, part)
            self._check_kind(path, parts.kind_of(part), fields, index, in_tuples)
        for path in self._sorted:
            if not self._likely.field(path).has_order:
                self._check_order(path, fields, index)
        if self._sorted and self._selection.limit is not NONE:
            self._check_kind(self._sorted[0], parts.kind_of(self._selection.limit), fields, index)

    def _check_name(self, path: FieldPath) -> None:
        """Raise ``TypeError`` for an unknown field, as in ``orders.where(custmer="ann")``.

        A field is known if a row class or a sampled row has it. If the table has no annotation, and
        only a class that may become a row later has the field, this only warns.
        """
        doubtful = usage_of(self._table).doubtful
        if path in doubtful and not self._declared:  # an import need not examine its rows again
            return
        errors = []
        for field in self._field_types(path):
            if field.exists or (field.may_exist and COMPILED_PROGRAMS.applies_in(active_release())):
                return
            errors += [field.error] if field.error else []
        if not errors or _has_stored_value(self._table, path):
            return
        reader = None if self._declared else reader_of(self._table)
        present = frozenset(all_classes(self._table) if reader else ())
        if not (reader and reader.machine_classes.may_become_row(path, present)):
            raise TypeError(min(errors))
        self._on_doubt(path, min(errors))
        if reader.machine_classes.may_join_any_rows(path):
            doubtful.add(path)

    def _check_declared_order(self, path: FieldPath) -> None:
        """Raise ``TypeError`` if a sort field is annotated as unsortable, for example as a list.

        A sortable value in one of the sampled rows overrides the annotation.
        """
        fields = [each for each in self._field_types(path) if each.exists]
        is_refuted = fields and not any(each.has_order or each.is_open for each in fields)
        if is_refuted and not _is_in_sample(self._table, path, _has_order):
            raise _without_order(path)

    def _check_order(self, path: FieldPath, fields: Fields, index: Index) -> None:
        """Raise ``TypeError`` if neither a row nor an annotation makes the field ``path`` sortable.

        A field that is None in all rows is accepted.
        """
        present = _kinds_until(self._table, path, _has_order, fields, index)
        if _has_order(present) or present <= {Rank.NONE}:
            return
        if not any(each.has_order for each in self._field_types(path)):
            raise _without_order(path)

    def _check_kind(
        self, path: FieldPath, wanted: Kind, fields: Fields, index: Index, in_tuples: bool = False
    ) -> None:
        """Raise ``TypeError`` if the field ``path`` is searched for a value of the wrong kind.

        ``wanted`` is the kind of that value. It is accepted if any row or annotation has that kind,
        or the field is None in all rows. For example, ``where(paid="yes")`` is rejected if all rows
        have booleans.
        """
        if wanted == Rank.NONE or wanted in self._likely.field(path).compared_kinds(in_tuples):
            return
        found = _kinds_until(
            self._table, path, partial(_has_kind, wanted), fields, index, in_tuples
        )
        present = parts.flattened(found) - {Rank.NONE}
        if not present and follows(path, REJECTED_LOOKUP_OPERATORS):
            _check_operator(self._table, path)
        if wanted in present or not present:
            return
        accepted = {wanted}
        if wanted in _DATETIMES and present.isdisjoint(_DATETIMES):
            accepted.add(ANY_DATETIME)
        if all(
            accepted.isdisjoint(each.compared_kinds(in_tuples)) for each in self._field_types(path)
        ):
            raise wrong_kind(path, wanted, present)

    def _field_types(self, path: FieldPath) -> Iterator[FieldType]:
        """Yield, for the row classes, what their annotations say about the field ``path``.

        For ``("total",)``, a class with ``total: int`` gives "exists, and is a number", and a
        dataclass without ``total`` gives an error message. The classes that are cheapest to find
        come first, so that the caller can stop early.
        """
        table, reader = self._table, reader_of(self._table)
        if self._declared:
            widened = reader.machine_classes.with_subclasses(self._declared) if reader else None
            yield (widened or self._declared).field(path)
            classes = {class_of_row(table, *item) for item in sample(table)}
            yield from (type_of_class(kind).field(path) for kind in classes)
            return
        type_of = reader.machine_classes.with_relatives if reader else type_of_class
        if table._open:  # so that an import need not examine all of its open rows
            newest = class_of_row(table, next(reversed(table._open)), "")
            yield type_of(newest).field(path)
        yield from (type_of(kind).field(path) for kind in all_classes(table))


def _check_operator(table: Source, path: FieldPath) -> None:
    """Raise ``TypeError`` for an ORM-style operator, as in ``where(price__gt=5)``.

    That lookup has the path ``("price", "gt")``, and the caller has found no row with a value for
    it. It is rejected if the sampled prices are values without fields, such as numbers. If they are
    dictionaries, ``gt`` could be a real field, so it is accepted.
    """
    outer, name = path[:-1], path[-1]
    if not outer or name not in _OPERATORS:
        return
    kinds = (kind for order, _ in sample(table) for kind in _kind_in_row(table, order, outer, True))
    present = parts.flattened(kinds) - {Rank.NONE}
    if present and present.isdisjoint(_WITH_FIELDS):
        raise TypeError(
            f"{'.'.join(outer)} has no field {name!r}. A lookup has no operators: where() tests "
            "for equality, and order_by() with start or stop selects a range"
        )


def _warn_of_name(table: Source, path: FieldPath, error: str) -> None:
    if (running := CURRENT.get()) is not None:
        running.note_doubtful_name(table, path, error)


def _type_of_first_row(table: Source) -> RowType:
    height, keys, children = table._rows.tree
    while height:  # ``rowtree.items`` takes several times as long
        height, keys, children = children[0]
    return type_of_class(class_of_row(table, keys[0], children[0])) if keys else _NO_ROWS


def wrong_name(table: Source, fields: Fields, declared: RowType | None) -> str:
    """Return why an index names a field that the rows do not have, or "" if all names are valid."""
    doubts: dict[FieldPath, str] = {}
    try:
        selection = Selection(dict.fromkeys(fields, NONE))
        LookupCheck(table, selection, declared, on_doubt=doubts.__setitem__).check_names()
    except TypeError as error:
        return str(error)
    return min(doubts.values(), default="")


def wrong_kind(path: FieldPath, wanted: Kind, present: Kinds) -> TypeError:
    """Return the error for searching a field for a kind of value that no row has there."""
    return TypeError(
        f"the lookup has {describe_kind(wanted)} for {'.'.join(path)}, but no row of the Table "
        f"has one there; some have {min(map(describe_kind, present))}. Convert the value to "
        "the type of the field"
    )


def fits_rows(table: Source, path: FieldPath, wanted: Kind) -> bool:
    """Return whether some row has a value of a kind in a field, or all have None."""
    found = _kinds_until(table, path, partial(_has_kind, wanted), (), Index())
    return _has_kind(wanted, found) or found <= {Rank.NONE}


def _without_order(path: FieldPath) -> TypeError:
    return TypeError(
        f"the values of {'.'.join(path)} have no order, so a Table cannot sort by them. "
        "Use a field with one text, number, date or other value that a key can have"
    )


def _has_kind(wanted: Kind, kinds: Kinds) -> bool:
    return wanted in kinds or wanted in parts.flattened(kinds)


def _has_order(kinds: Kinds) -> bool:
    """Return whether any of these kinds is sortable, as opposed to None, a list or a record."""
    return any(type(kind) is not frozenset for kind in kinds - _WITHOUT_ORDER)


def _kind_in_row(
    table: Source, order: rowtree.Order, path: FieldPath, in_tuples: bool = False
) -> Kinds:
    """Return a set whose only item is the kind of the field ``path`` in the row ``order``.

    For ``"red"``, that item is ``Rank.TEXT``, and for None or a missing field, ``Rank.NONE``. For
    the list ``["red", 5]``, it is ``frozenset({Rank.TEXT, Rank.NUMBER})``. The tuple ``("red", 5)``
    is treated like that list with ``in_tuples``, and otherwise gives ``Rank.TUPLE``.
    """
    part = parts.field_part(value_of(table, order, path), path)
    return {parts.compared_kind(parts.kind_of(part), in_tuples)}


def _is_in_sample(table: Source, path: FieldPath, suffices: Callable[[Kinds], bool]) -> bool:
    return any(suffices(_kind_in_row(table, order, path)) for order, _ in sample(table))


def _has_stored_value(table: Source, path: FieldPath) -> bool:
    """Return whether a sampled row has a value other than None in a field, declared or not."""
    name = path[0] if len(path) == 1 and path[0].isidentifier() and path[0].isascii() else ""
    for order, text in sample(table):
        may_have_name = name in text or order in table._open
        if may_have_name and parts.flattened(_kind_in_row(table, order, path)) - {Rank.NONE}:
            return True
    return False


def _kinds_until(
    table: Source,
    path: FieldPath,
    suffices: Callable[[Kinds], bool],
    fields: Fields,
    index: Index,
    in_tuples: bool = False,
) -> Kinds:
    """Return the kinds that the field ``path`` has in all rows, or in one row if that is enough.

    To accept ``where(total=5)``, for example, one row with a number is enough; ``suffices`` makes
    that test. An existing index with the field gives the kinds in all rows at once. Without one,
    the sampled rows are tried, and an index is built only if none of them suffices.
    """
    if path not in fields:
        fields = next((each for each in indexed_fields(table, path) if path in each), ())
        if not fields:
            for order, _ in sample(table):
                if suffices(kinds := _kind_in_row(table, order, path, in_tuples)):
                    return kinds
            fields = (path,)
        note_use(table, fields, index := present_index(table, fields))
    return index.kinds_at(fields.index(path), in_tuples)
