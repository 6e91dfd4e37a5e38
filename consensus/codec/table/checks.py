"""Refuses a lookup that would match nothing, or sort nothing, by mistake.

A verdict is a function of the program and of the rows, and so is equal on all members:

- A name is accepted if a class at its place has it. The classes of the rows are those of the
  table's annotation. Without one, they are those of the present rows and their relatives;
  a name of another class that may become a row only causes a warning.
- A value is accepted if the field's annotation names its kind. Otherwise the rows decide: some
  row has that kind, or all have None.
- Programs store what their annotations do not mention, so the first rows can justify a lookup too.

Each rule accepts if any of its sources does. So the cheap sources are asked first, and an index
serves only as a faster way to learn the kinds of all rows.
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
    """Check the names of a lookup. Return its further checks; None if the annotations accept it."""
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
    """The checks of one lookup.

    Args:
        declared: the annotation of the rows.
        is_grouped: the ordered field is that of ``count_by``, so it can have lists.
        on_doubt: receives a field that no present row has, and the error that is not raised.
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
        """One of the types that the rows can have. It decides nearly all correct lookups."""

    def check_names(self) -> None:
        """Raise ``TypeError`` for each mistake that shows without an index."""
        for path in self._selection.fields:
            if not self._likely.field(path).exists:
                self._check_name(path)
        for path in self._sorted:
            likely = self._likely.field(path)
            if not (likely.has_order or likely.is_open):
                self._check_declared_order(path)

    def check_kinds(self, fields: Fields, index: Index) -> None:
        """Raise ``TypeError`` for the other mistakes. ``index`` is the one that the lookup uses."""
        for path, part in self._selection.equal.items():
            in_tuples = parts.looks_into_tuples(path, part)
            self._check_kind(path, parts.kind_of(part), fields, index, in_tuples)
        for path in self._sorted:
            if not self._likely.field(path).has_order:
                self._check_order(path, fields, index)
        if self._sorted and self._selection.limit is not NONE:
            self._check_kind(self._sorted[0], parts.kind_of(self._selection.limit), fields, index)

    def _check_name(self, path: FieldPath) -> None:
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
        fields = [each for each in self._field_types(path) if each.exists]
        is_refuted = fields and not any(each.has_order or each.is_open for each in fields)
        if is_refuted and not _is_in_sample(self._table, path, _has_order):
            raise _without_order(path)

    def _check_order(self, path: FieldPath, fields: Fields, index: Index) -> None:
        present = _kinds_until(self._table, path, _has_order, fields, index)
        if _has_order(present) or present <= {Rank.NONE}:
            return
        if not any(each.has_order for each in self._field_types(path)):
            raise _without_order(path)

    def _check_kind(
        self, path: FieldPath, wanted: Kind, fields: Fields, index: Index, in_tuples: bool = False
    ) -> None:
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
        """Yield the field for each type that the rows can have."""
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
    """Reject ``price__gt`` if no row has that field, and the first rows have plain prices."""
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
    """Return the error or warning that each lookup with an index would get for a name, or ""."""
    doubts: dict[FieldPath, str] = {}
    try:
        selection = Selection(dict.fromkeys(fields, NONE))
        LookupCheck(table, selection, declared, on_doubt=doubts.__setitem__).check_names()
    except TypeError as error:
        return str(error)
    return min(doubts.values(), default="")


def wrong_kind(path: FieldPath, wanted: Kind, present: Kinds) -> TypeError:
    """Return the error for a value of another kind than those of a field."""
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
    return any(type(kind) is not frozenset for kind in kinds - _WITHOUT_ORDER)


def _kind_in_row(
    table: Source, order: rowtree.Order, path: FieldPath, in_tuples: bool = False
) -> Kinds:
    part = parts.field_part(value_of(table, order, path), path)
    return {parts.compared_kind(parts.kind_of(part), in_tuples)}


def _is_in_sample(table: Source, path: FieldPath, suffices: Callable[[Kinds], bool]) -> bool:
    return any(suffices(_kind_in_row(table, order, path)) for order, _ in sample(table))


def _has_stored_value(table: Source, path: FieldPath) -> bool:
    """Return whether one of the first rows has an attribute that its class does not declare."""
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
    """Return the kinds of a field in all rows, or only some kinds if these suffice."""
    if path not in fields:
        fields = next((each for each in indexed_fields(table, path) if path in each), ())
        if not fields:
            for order, _ in sample(table):
                if suffices(kinds := _kind_in_row(table, order, path, in_tuples)):
                    return kinds
            fields = (path,)
        note_use(table, fields, index := present_index(table, fields))
    return index.kinds_at(fields.index(path), in_tuples)
