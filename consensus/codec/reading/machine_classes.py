"""Which of a machine's classes can stand in for the class of a row."""

from __future__ import annotations

import abc
import functools
import sys
import typing
from collections.abc import Iterable, Iterator
from types import FunctionType
from typing import Any, Final

from consensus.codec.kinds.classes import ClassTable, own_bases
from consensus.codec.table.field_types import RowType, excludes, type_of_class
from consensus.codec.table.keys import enumeration_name
from consensus.codec.table.parts import FieldPath
from consensus.codec.table.probes import declares, is_standard
from consensus.runtime.annotations import alternatives_of, hints_of, is_type_form, unaliased
from consensus.runtime.imports import variables_of

_LIBRARIES: Final = ("pydantic", "msgspec", "typing", "typing_extensions")
_NESTING_MAX: Final = 8


class MachineClasses:
    """The classes of one machine. It reads no source, so all members find the same.

    Args:
        with_shipped: whether ``OWN_DISTRIBUTION`` applies.
    """

    def __init__(self, classes: ClassTable, *, with_shipped: bool) -> None:
        self._classes = classes
        self._search = classes.by_name if with_shipped else classes.before_last_round
        self.with_subclasses = functools.lru_cache(maxsize=1024)(self._with_subclasses)
        self.with_relatives = functools.lru_cache(maxsize=1024)(self._with_relatives)
        self.may_become_row = functools.lru_cache(maxsize=1024)(self._may_become_row)

    @functools.cached_property
    def names(self) -> frozenset[str]:
        """The present names of the classes, as an order has them."""
        return frozenset(map(enumeration_name, self._known))

    def may_join_any_rows(self, path: FieldPath) -> bool:
        """Return whether ``may_become_row`` holds whichever classes are present."""
        return self.may_become_row(path, self._known)

    def _may_become_row(self, path: FieldPath, present: frozenset[type]) -> bool:
        """Return whether another class with a field may join the rows of a table.

        Without an annotation, an event cannot be told from a class that has no row at present.
        Only the classes inside the present rows are known to have another purpose.
        """
        name, present = path[0], present & self._known
        owners = {kind for kind in self._known if declares(kind, name)}
        owners = {kind for kind in owners if type_of_class(kind).field(path).exists}
        if not owners or any(excludes(kind, name) for kind in present):
            return False
        return not owners.issubset(
            inner for kind in present for inner in self.with_relatives(kind).inner_classes()
        )

    def _with_subclasses(self, declared: RowType) -> RowType:
        """Return a type in which each class also stands for its subclasses."""
        return RowType(declared.hints, self._known)

    def _with_relatives(self, kind: type) -> RowType:
        """Return the type of a class and those that share a base class or a union with it."""
        if is_standard(kind):
            return RowType([kind])
        bases = set(_program_bases(kind))
        relatives = {kind, *(each for each in self._known if not bases.isdisjoint(each.__mro__))}
        unions = [union for union in self._unions if not bases.isdisjoint(union)]
        return RowType(relatives.union(*unions), self._known)

    @functools.cached_property
    def _known(self) -> frozenset[type]:
        return frozenset(self._search().values())

    @functools.cached_property
    def _unions(self) -> list[frozenset[type]]:
        """The known classes of each union in the annotations of the machine and its classes."""
        owners: list[Any] = [*self._known]
        hints: list[Any] = []
        for base in own_bases(self._classes.machine):
            module = variables_of(sys.modules.get(base.__module__)).values()
            hints += filter(is_type_form, module)
            owners += [
                base,
                *(each for each in (*vars(base).values(), *module) if _is_function(each)),
            ]
        hints += [hint for owner in owners for hint in hints_of(owner).values()]
        return [self._known.intersection(union) for union in _unions_in(hints, 0)]


def _is_function(value: Any) -> bool:
    # Not isinstance, which would evaluate lazy objects such as the request of a web framework.
    return type(value) is FunctionType


def _program_bases(kind: type) -> Iterator[type]:
    for base in kind.__mro__:
        is_of_library = base.__module__.partition(".")[0] in _LIBRARIES or base is abc.ABC
        if not (is_of_library or is_standard(base)):
            yield base


def _unions_in(hints: Iterable[Any], depth: int) -> Iterator[list[type]]:
    if depth >= _NESTING_MAX:
        return
    for hint in map(unaliased, hints):
        alternatives = [
            typing.get_origin(each) or each for each in map(unaliased, alternatives_of(hint))
        ]
        if len(alternatives) > 1:
            yield [each for each in alternatives if isinstance(each, type)]
        yield from _unions_in(typing.get_args(hint), depth + 1)
