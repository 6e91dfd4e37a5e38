"""Warns if a machine's attribute still refers to a row of a ``Table`` after a command.

An example is ``self.orders[key] = self.latest = Order(...)``. Once the command has ended, the table
keeps only the serialized row, so later changes through ``self.latest`` do not reach it.

A full search after every command would be too slow, so the check uses samples and can miss cases.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any, Final

from consensus.codec import SCALARS, Table, ValueCodec
from consensus.codec.state.children import has_children, sample_of
from consensus.codec.state.sharing import is_mutable
from consensus.machines.state.attributes import attributes_of
from consensus.runtime.logs import get_logger

log = get_logger("consensus.methods")

FIRST_COMMANDS: Final = 100
INTERVAL: Final = 37
"""After the first commands, nested objects are searched in only one of this many commands."""
OBJECTS_MAX: Final = 200


class KeptRows:
    """The check for one state machine. It reports each attribute once."""

    def __init__(self) -> None:
        self._commands = 0
        self._reported: set[str] = set()

    def check(self, machine: Any, rows: list[Any]) -> None:
        """Search the attributes for the rows that a command has used."""
        self._commands += 1
        attributes = {
            name: value
            for name, value in attributes_of(machine).items()
            if type(value) not in SCALARS and type(value) is not Table
        }
        if not attributes:
            return
        codec = type(machine)._raftyard_methods.codec
        is_deep = self._commands <= FIRST_COMMANDS or not self._commands % INTERVAL
        used = {id(each): each for each in (_objects(rows, codec) if is_deep else rows)}
        for name in attributes.keys() - self._reported:
            found = _objects([attributes[name]], codec) if is_deep else [attributes[name]]
            if any(id(each) in used and is_mutable(each, codec) for each in found):
                self._reported.add(name)
                log.warning(
                    f"{type(machine).__name__}.{name} refers to a row of a Table, or to a part of "
                    "one, after the command. Later changes through this attribute do not reach "
                    "the table. Keep the key instead, or a copy"
                )


def _objects(values: Iterable[Any], codec: ValueCodec) -> Iterator[Any]:
    """Yield the values and objects nested in them, breadth first, up to ``OBJECTS_MAX`` in all."""
    pending = list(islice(values, OBJECTS_MAX))
    for value in islice(pending, OBJECTS_MAX):  # grows with the objects inside
        yield value
        if has_children(type(value), codec):
            try:
                pending += [
                    each for _, each in sample_of(value, codec) if type(each) not in SCALARS
                ]
            except TypeError:  # the check of the state reports it
                continue
