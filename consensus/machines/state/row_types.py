"""The annotations of a machine's tables, against which lookups check their names.

All members must use the same annotations. Python keeps those in the body of a class. Those in
``__init__`` exist only in the source, which a member may lack. So they count only if the label is
a hash of that file: members with the same label then have the same source. That is true of a
``source_label`` that covers it, and of the default label once the group has that.
"""

from __future__ import annotations

import functools
import os
import sys
import typing
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from consensus.codec import Table
from consensus.codec.kinds.classes import own_bases
from consensus.machines.source.attribute_hints import annotation_texts
from consensus.machines.source.code import functions_of
from consensus.machines.source.sources import source_files, source_path
from consensus.runtime.annotations import evaluated, hints_of, unaliased

if TYPE_CHECKING:
    from consensus.codec.table.field_types import RowType


class _Written(NamedTuple):
    """An annotation in a constructor."""

    attribute: str
    text: str
    namespace: dict[str, Any]


class RowTypes:
    """The declared types of rows in one class of machines."""

    def __init__(self, machine: Any) -> None:
        self._machine = machine
        label = machine._raftyard_options.label
        self.assumes_default_label = "label" not in machine._raftyard_declared
        paths = {file.real_path for file in source_files(label)}
        if self.assumes_default_label:
            paths = {source_path(sys.modules.get(it.__module__)) for it in own_bases(machine)}
        # An installer may replace the files of a running program, so they are read at once.
        self._written = [*self._written_in(paths)]

    @functools.cached_property
    def by_attribute(self) -> dict[str, RowType]:
        """The types that lookups use."""
        return _row_types([*hints_of(self._machine).items(), *_evaluated(self._written)])

    @functools.cached_property
    def in_class_body(self) -> dict[str, RowType]:
        """The types that every member knows, even without the source."""
        return _row_types([*hints_of(self._machine).items()])

    def _written_in(self, paths: set[str]) -> Iterator[_Written]:
        if not paths:
            return
        for base in own_bases(self._machine):
            for function in functions_of(vars(base).get("__init__")):
                if os.path.realpath(function.__code__.co_filename) in paths:
                    for name, text in annotation_texts(function):
                        yield _Written(name, text, function.__globals__)


row_types_of: Final[Callable[[type], RowTypes]] = functools.cache(RowTypes)
"""Return the declarations of a class of machines."""


def _evaluated(written: list[_Written]) -> Iterator[tuple[str, Any]]:
    for attribute, text, namespace in written:
        yield from evaluated(attribute, text, namespace).items()


def _row_types(annotations: list[tuple[str, Any]]) -> dict[str, RowType]:
    from consensus.codec.table.field_types import RowType  # a client does not need it

    hints: defaultdict[str, list[Any]] = defaultdict(list)
    for attribute, annotation in annotations:
        hint = unaliased(annotation)
        if typing.get_origin(hint) is Table:
            hints[attribute] += typing.get_args(hint)[1:]
    return {attribute: RowType(each) for attribute, each in hints.items() if each}
