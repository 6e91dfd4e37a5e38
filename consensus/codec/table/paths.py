"""The path of a field, and the release whose rules it follows.

A command must find the same rows on every member and in every replay, so it reads fields by the
rules of the active release. A plain tuple of names follows the current rules. An ``OldPath``
follows earlier rules, and is not equal to that tuple. Otherwise an index or a cache that a query
has filled on one member would change the result of a command there.

Emulated old behaviour: ``OldPath`` exists only for commands from before ``LAST_CHANGE``.
"""

from __future__ import annotations

from typing import Final, Self

from consensus.runtime.behaviours import TUPLE_AND_FRACTION_LOOKUPS, Behaviour
from consensus.runtime.releases import Release

FieldPath = tuple[str, ...]
Fields = tuple[FieldPath, ...]

LAST_CHANGE: Final = TUPLE_AND_FRACTION_LOOKUPS


class OldPath(tuple[str, ...]):
    """A path in a command that runs before the activation of ``LAST_CHANGE``."""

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


def in_release(release: Release, fields: Fields) -> Fields:
    """Return paths that follow the rules of a release."""
    if LAST_CHANGE.applies_in(release):
        return fields
    return tuple(OldPath.of(path, release) for path in fields)


def follows(path: FieldPath, behaviour: Behaviour) -> bool:
    """Return whether a path is read with a behaviour."""
    return type(path) is not OldPath or behaviour.applies_in(path.release)
