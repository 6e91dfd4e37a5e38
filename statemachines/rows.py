"""Base class of machines whose state is a head and a table of immutable rows.

The head holds counters and the like. Rows are replaced, never changed, so a snapshot copies only
references and is encoded while later commands are applied. Rows are written in the order of their
keys: equal states have equal snapshots. A restore fills a second instance in steps and then
replaces the state with that of the second.
"""

from __future__ import annotations

import abc
import copy
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import attrs

from consensus import MethodMachine, Position, StateSnapshot
from consensus.machines.adapter import ReplaceState
from consensus.machines.method_adapter import MethodAdapter
from consensus.statemachine import Step, Steps

FORMAT: Final = 1
"""Version of the snapshot format, written in the first line."""

CHUNK_BYTES: Final = 64 * 1024
"""Size of a snapshot's chunks; encoding or loading one takes a few milliseconds."""


def _plain(record: Any) -> Any:
    return attrs.astuple(record, recurse=False)


def _line(row: Any) -> bytes:
    text = json.dumps(row, sort_keys=True, separators=(",", ":"), default=_plain)
    return text.encode() + b"\n"


@attrs.frozen(slots=True)
class Rows:
    """A frozen state of JSON values and frozen attrs records, which are written as lists.

    Args:
        head: everything that is not in the table.
        table: a copy of the rows by their keys.
        keys: the table's keys in order.
    """

    head: Any
    table: Mapping[Any, Any]
    keys: Sequence[Any]

    @classmethod
    def of(cls, head: Any, table: Mapping[Any, Any]) -> Rows:
        """Copy ``table`` and sort its keys."""
        return cls(head, dict(table), sorted(table))


class RowsSnapshot(StateSnapshot):
    """A snapshot of one JSON line for the head and one for each row.

    Args:
        name: name of the machine, compared by a restore.
        rows: the state.
    """

    def __init__(self, name: str, rows: Rows) -> None:
        self._first_line = [name, FORMAT, len(rows.keys), rows.head]
        self._rows = rows

    def chunks(self) -> Iterator[bytes]:
        """Yield the lines in chunks of at most ``CHUNK_BYTES`` bytes."""
        chunk = bytearray(_line(self._first_line))
        table = self._rows.table
        for key in self._rows.keys:
            chunk += _line((key, table[key]))
            while len(chunk) >= CHUNK_BYTES:
                yield bytes(chunk[:CHUNK_BYTES])
                del chunk[:CHUNK_BYTES]
        if chunk:
            yield bytes(chunk)

    def release(self) -> None:
        """Free the rows."""
        self._rows = Rows(None, {}, ())


def parse_first_line(name: str, line: bytes) -> tuple[int, Any]:
    """Return the number of rows that follow, and the head.

    Raises:
        ValueError: it is not a snapshot of ``name`` in this format.
    """
    try:
        found, version, count, head = json.loads(line)
    except (ValueError, TypeError):
        found = version = count = head = None
    if (found, version) != (name, FORMAT) or not isinstance(count, int):
        raise ValueError(f"not a snapshot of {name}, format {FORMAT}: {line[:80]!r}")
    return count, head


class RowsAdapter(MethodAdapter):
    """The adapter of a ``RowsMachine``."""

    json_only = True  # rows are stored as JSON

    def prepare_restore(self, chunks: Iterable[bytes], position: Position) -> Steps[ReplaceState]:
        return _read_rows(self.machine, chunks)


class RowsMachine(MethodMachine, halt_on_error=True, adapter=RowsAdapter):
    """A method machine whose state is a head and rows.

    An exception in a command halts the member, because it may leave attributes that are derived
    from the rows, and not in the snapshot, in a wrong state.
    """

    def __init__(self) -> None:
        self.reset()

    @abc.abstractmethod
    def reset(self) -> None:
        """Assign the initial value to every attribute."""

    @abc.abstractmethod
    def dump(self) -> Rows:
        """Return the state. It must be fast: copy references, not rows."""

    @abc.abstractmethod
    def load_head(self, head: Any) -> None:
        """Load the head into a new state. Records are lists now."""

    @abc.abstractmethod
    def load_row(self, key: Any, row: Any) -> None:
        """Load a row, after the head and the rows before it."""

    def snapshot(self) -> StateSnapshot:
        """Return a frozen copy of the state."""
        return RowsSnapshot(type(self).__name__, self.dump())

    def restore(self, data: bytes) -> None:
        """Replace the state with that of a snapshot."""
        for _ in self.restore_steps([data], Position()):
            pass

    def restore_steps(self, chunks: Iterable[bytes], position: Position) -> Iterator[Step]:
        """Load a snapshot in steps; the state changes in the last one.

        Raises:
            ValueError: it is a snapshot of another machine or format, or incomplete.
        """
        replace_state = yield from _read_rows(self, chunks)
        replace_state()


def _read_rows(machine: RowsMachine, chunks: Iterable[bytes]) -> Steps[ReplaceState]:
    loaded = copy.copy(machine)
    loaded.reset()
    name = type(machine).__name__
    missing: int | None = None
    rest = b""
    for chunk in chunks:
        *lines, rest = (rest + chunk).split(b"\n")
        if missing is None and lines:
            missing, head = parse_first_line(name, lines.pop(0))
            loaded.load_head(head)
        if missing is not None:
            missing -= len(lines)
            if missing < 0:
                raise ValueError(f"not a snapshot of {name}: it has too many rows")
        for line in lines:
            loaded.load_row(*json.loads(line))
        yield None
    if missing != 0 or rest:
        raise ValueError(f"not a snapshot of {name}: it is incomplete")
    return lambda: vars(machine).update(vars(loaded))
