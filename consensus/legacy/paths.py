"""The paths of fields in commands from before ``TUPLE_AND_FRACTION_LOOKUPS``.

An ``OldPath`` is not equal to the plain tuple with the same names. Otherwise an index or a cache
that a query has filled by the current rules on one member would change the result of a command
there.
"""

from __future__ import annotations

from itertools import chain
from typing import Self

from consensus.codec.table.index import Index
from consensus.codec.table.parts import Kind
from consensus.codec.table.paths import FieldPath, Fields, follows
from consensus.codec.table.present import note_use, present_index
from consensus.codec.table.probes import NAMES_WITH_DEFAULTS
from consensus.codec.table.source import Source
from consensus.runtime.behaviours import CHECKED_LOOKUPS
from consensus.runtime.releases import Release


class OldPath(tuple[str, ...]):
    """A path that is read by the rules of ``release``."""

    release: Release

    @classmethod
    def of(cls, names: FieldPath, release: Release) -> Self:
        path = cls(names)
        path.release = release
        return path

    def __eq__(self, other: object) -> bool:
        return type(other) is OldPath and self.release == other.release and super().__eq__(other)

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = tuple.__hash__


def shared_index(table: Source, fields: Fields) -> Index | None:
    """Return the index on the same names by the current rules, if it also serves these old paths.

    Usually both rules give the same entries, so an upgrade need not build a second index.
    """
    current = tuple(map(tuple, fields))
    note_use(table, current, shared := present_index(table, current))
    return shared if _serves_old_paths(shared, fields) else None


def _serves_old_paths(current: Index, fields: Fields) -> bool:
    """Return whether the index ``current`` also answers a lookup by an older release's rules.

    ``fields`` are the lookup's ``OldPath`` values, and ``current`` indexes the same names by
    today's rules. The result is True only if both rules are certain to give the same entries. It is
    False, for example, if a row has a ``Fraction`` there, which older releases could not sort.
    """
    if any(map(_differs_for_old_paths, chain.from_iterable(current.kinds))):
        return False
    return follows(fields[0], CHECKED_LOOKUPS) or (
        not current.elements and all(map(NAMES_WITH_DEFAULTS.isdisjoint, fields))
    )


def _differs_for_old_paths(kind: Kind) -> bool:
    """Return whether an ``OldPath`` gives a field of this kind another ordinary part."""
    return type(kind) is tuple and kind[-1]
