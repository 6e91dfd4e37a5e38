"""The snapshots of ready-made machines: one line of JSON for the head, and one for each row.

Rows are written in the order of their keys, so equal states have equal snapshots.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import chain
from typing import Any, Final

import attrs

from consensus import StateSnapshot
from consensus.statemachine import Step, Steps

FORMAT: Final = 1
"""Version of the snapshot format, written in the first line."""
FORMAT_WITH_ATTRIBUTES: Final = 2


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
        version: the version of the format.
    """

    def __init__(self, name: str, rows: Rows, version: int = FORMAT) -> None:
        self._first_line = [name, version, len(rows.keys), rows.head]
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


def parse_first_line(name: str, line: bytes, aliases: Collection[str] = ()) -> tuple[int, Any]:
    """Return the number of rows that follow, and the head.

    Raises:
        ValueError: it is not a snapshot of ``name`` or its ``aliases`` in this format.
    """
    try:
        found, version, count, head = json.loads(line)
    except ValueError, TypeError:
        found = version = count = head = None
    is_known = found in (name, *aliases)
    if not is_known or version not in (FORMAT, FORMAT_WITH_ATTRIBUTES) or type(count) is not int:
        raise ValueError(f"not a snapshot of {name}, format {FORMAT}: {line[:80]!r}")
    return count, head


class JoinedSnapshot(StateSnapshot):
    """Rows, followed by another snapshot."""

    def __init__(self, rows: RowsSnapshot, rest: StateSnapshot) -> None:
        self._rows = rows
        self._rest = rest

    def chunks(self) -> Iterator[bytes]:
        yield from self._rows.chunks()
        yield from self._rest.chunks()

    def freeze_steps(self) -> Iterator[Step]:
        return self._rest.freeze_steps()

    def release(self) -> None:
        self._rows.release()
        self._rest.release()


def read_rows(
    name: str,
    chunks: Iterator[bytes],
    load_head: Callable[[Any], None],
    load_row: Callable[[Any, Any], None],
    aliases: Collection[str] = (),
) -> Steps[tuple[int, Iterator[bytes]]]:
    """Read a ``RowsSnapshot``; return its version and the chunks that follow it.

    Raises:
        ValueError: it is a snapshot of another machine or format, or incomplete.
    """
    missing: int | None = None
    version, rest = FORMAT, b""
    for chunk in chunks:
        rest += chunk
        if missing is None and b"\n" in rest:
            line, _, rest = rest.partition(b"\n")
            missing, head = parse_first_line(name, line, aliases)
            version = json.loads(line)[1]
            load_head(head)
        if missing is not None:
            *lines, rest = rest.split(b"\n", missing)
            try:
                rows = list(map(json.loads, lines))
            except ValueError:
                raise ValueError(f"not a snapshot of {name}: a row is not JSON") from None
            for row in rows:
                load_row(*row)
            if not (missing := missing - len(lines)):
                return version, chain([rest], chunks)
        yield None
    raise ValueError(f"not a snapshot of {name}: it is incomplete")
