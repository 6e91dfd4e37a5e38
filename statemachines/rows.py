"""Base class of machines whose state is a head and a table of immutable rows.

The head holds counters and the like. Rows are replaced, never changed, so a snapshot copies only
references and is encoded while later commands are applied. Rows are written in the order of their
keys: equal states have equal snapshots. A restore fills a second instance in steps and then
replaces the state with that of the second.

A subclass may add attributes that ``dump`` does not know. Once they have changed, they follow the
rows in a snapshot, like the state of any other method machine. That includes the ``helpers``.
"""

from __future__ import annotations

import abc
import contextlib
import copy
import functools
import json
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import chain
from typing import Any, Final, Self, cast

import attrs

from consensus import MethodMachine, Position, StateSnapshot
from consensus.codec import (
    JsonSnapshot,
    Level,
    NeedsUpgrade,
    ValueCodec,
    check_sample,
    hash_steps,
    read_steps,
)
from consensus.codec.records import UNSET
from consensus.machines.adapter import ReplaceState, adapter_of
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.state import attributes_of, take_attributes
from consensus.runtime.logs import get_logger
from consensus.statemachine import BytesSnapshot, Hashes, NodeContext, Step, Steps, run_steps
from statemachines.helpers import Helpers

log = get_logger(__name__)

FORMAT: Final = 1
"""Version of the snapshot format, written in the first line."""
FORMAT_WITH_ATTRIBUTES: Final = 2

_APPLYING: Final = ("apply", "apply_batch", "apply_steps")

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
    except (ValueError, TypeError):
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


class RowsAdapter(MethodAdapter):
    """The adapter of a ``RowsMachine``. It also stores the attributes that a subclass adds."""

    json_only = True  # rows are stored as JSON
    fails_if_unstorable = False  # release 0.2.0 accepts any value in an added attribute

    _is_copy = False
    _first_text = b""
    _first_hashes: Mapping[str, bytes] | None = None
    """The snapshot and the hashes of the added attributes before the first command."""

    @functools.cached_property
    def _row_attributes(self) -> frozenset[str] | None:
        """The attributes that ``dump`` stands for; None if it stands for all."""
        kind = type(self.machine)
        owner: Any = next(base for base in kind.__mro__ if "dump" in vars(base))
        if owner is not kind and self.owners["snapshot"] is RowsMachine:
            vars(blank := copy.copy(self.machine)).clear()
            with contextlib.suppress(AttributeError):  # it needs what ``__init__`` has assigned
                owner.reset(blank)
                return frozenset(vars(blank))
        return None

    @functools.cached_property
    def _helpers(self) -> Helpers:
        rows, state = self._row_attributes, self._attributes()
        values = {}
        for name in state.keys() - (rows or set()):
            if reason := self._why_unstorable(name, state[name]):
                values[name] = state[name]
                log.info(f"{type(self.machine).__name__}.{name} is not stored: {reason}")
        commands = [each.name for each in self.table if each.mark.kind == "command"]
        return Helpers(type(self.machine), [*commands, *_APPLYING], values)

    def _attributes(self) -> dict[str, Any]:
        state = {} if self._row_attributes is None else super().dump_state()
        return state if isinstance(state, dict) else {}

    def _why_unstorable(self, name: str, value: Any) -> str:
        try:
            check_sample({name: value}, self._state_codec())
        except TypeError as error:
            return str(error)
        return ""

    def _omitted(self, state: Mapping[str, Any]) -> frozenset[str]:
        """Return the helpers that do not belong to the state."""
        helpers = self._helpers

        def can_store(name: str) -> bool:
            return not self._why_unstorable(name, state.get(name))

        if not self._is_copy:
            return helpers.names - helpers.changed(state, can_store)
        # The copy has other objects. Its hashes only count if the original can be stored.
        return helpers.names - {name for name in helpers.of_commands if can_store(name)}

    def for_copy(self, machine: Any) -> Self:
        adapter = super().for_copy(machine)
        adapter._first_text, adapter._first_hashes = self._first_text, self._first_hashes
        adapter._is_copy = True
        vars(adapter).update(_row_attributes=self._row_attributes, _helpers=self._helpers)
        return adapter

    def invoke_atomically(
        self, machine: Any, function: Callable[..., Any], arguments: dict[str, Any]
    ) -> Any:
        if machine is not self.machine or self._is_copy or not self._helpers.names:
            return super().invoke_atomically(machine, function, arguments)
        unchanged = self._omitted(self._attributes())
        try:
            return super().invoke_atomically(machine, function, arguments)
        except BaseException:
            self._helpers.accept(self._attributes(), unchanged)  # they are copies now
            raise

    def attach(self, context: NodeContext) -> None:
        is_first = self.context is None
        super().attach(context)
        if not is_first or not self.dump_state():
            return
        with contextlib.suppress(TypeError):  # the first snapshot reports it
            self._first_hashes = run_steps(self._added_hashes())
            self._first_text = b"".join(self._added_snapshot().checked_chunks())

    def dump_state(self) -> Any:
        """Return the added attributes."""
        if self._row_attributes is None:
            return {}
        if not isinstance(state := super().dump_state(), dict):
            return state
        others = self._row_attributes | self._omitted(state)
        return {name: value for name, value in state.items() if name not in others}

    def _state_codec(self) -> ValueCodec:
        codec = self.table.lenient_codec if self.own.load_state else self.table.codec
        return codec.for_state_of(self.machine)

    def _added_snapshot(self) -> JsonSnapshot:
        name, attributes = type(self.machine).__name__, not self.own.dump_state
        return JsonSnapshot(name, self.dump_state(), self._state_codec(), attributes=attributes)

    def _added_hashes(self) -> Steps[Mapping[str, bytes]]:
        attributes = not self.own.dump_state
        return hash_steps(self.dump_state(), self._state_codec(), attributes=attributes)

    def rows_snapshot(self) -> StateSnapshot:
        """Do the work of ``RowsMachine.snapshot``."""
        name, rows = self.default_name, self.machine.dump()
        if self._row_attributes is None:
            return RowsSnapshot(name, rows)
        added = self._added_snapshot()
        steps = added.freeze_steps()
        while added.is_small and not added.is_frozen:
            next(steps, None)
        if added.is_frozen and b"".join(added.checked_chunks()) == (self._first_text or b"{}"):
            return RowsSnapshot(name, rows)
        if self.level() < Level.NEWEST:
            raise NeedsUpgrade(f"the attributes that {name} adds to its base class")
        self._unfrozen = [other for other in (*self._unfrozen, added) if not other.is_frozen]
        return JoinedSnapshot(RowsSnapshot(name, rows, FORMAT_WITH_ATTRIBUTES), added)

    def check_state(self) -> None:
        check_sample(self.dump_state(), self._state_codec(), attributes=not self.own.dump_state)
        super().check_state()

    def attribute_hashes(self) -> Steps[Hashes]:
        if self._row_attributes is None or self.own.state_hash:
            return (yield from super().attribute_hashes())
        hashes = yield from self._added_hashes()
        rows = RowsSnapshot(self.default_name, self.machine.dump())
        if hashes == (self._first_hashes or {}):
            return rows
        return JoinedSnapshot(rows, BytesSnapshot(repr(hashes).encode()))

    def prepare_restore(self, chunks: Iterable[bytes], position: Position) -> Steps[ReplaceState]:
        name, loaded = type(self.machine).__name__, copy.copy(self.machine)
        if changed := self._helpers.names - self._omitted(self._attributes()):
            for helper, value in attributes_of(self.create()).items():
                if helper in changed:  # a snapshot lacks it while it has its first value
                    object.__setattr__(loaded, helper, value)
        if self._first_text:  # before the rows, from which a subclass may derive attributes
            first = self._state_codec().loads(self._first_text.decode())
            self._load_added(loaded, first, loaded)
        loaded.reset()
        version, rest = yield from read_rows(
            name, iter(chunks), loaded.load_head, loaded.load_row, self.identity().former_names
        )
        if version == FORMAT_WITH_ATTRIBUTES:
            try:
                state = yield from read_steps(rest, self._state_codec())
            except ValueError:
                raise ValueError(f"not a snapshot of {name}: it lacks the attributes") from None
            return lambda: self._replace(loaded, state)
        if any(rest):
            raise ValueError(f"not a snapshot of {name}: it has too many rows")
        return lambda: self._replace(loaded)

    def _replace(self, loaded: Any, *added: Any) -> None:
        """Take the state of ``loaded``, and the ``added`` attributes if the snapshot has them."""
        if added:
            self._load_added(self.machine, added[0], loaded)
        else:
            self.change_state(take_attributes, self.machine, loaded)
        if not self._is_copy and (names := self._helpers_outside(*added)):
            self._helpers.accept(self._attributes(), names)

    def _helpers_outside(self, state: Any = None) -> frozenset[str]:
        """Return the helpers about which a stored state says nothing."""
        stored = [*state, *state.get(UNSET, ())] if isinstance(state, dict) else []
        return self._helpers.names.difference(stored)

    def _load_added(self, machine: Any, state: Any, others: Any) -> None:
        """Give a machine the added attributes in ``state``, and the rest from ``others``."""
        names = self._helpers_outside(state).union(self._row_attributes or vars(others))
        kept = {name: value for name, value in vars(others).items() if name in names}
        adapter = cast(RowsAdapter, adapter_of(machine))
        adapter.load(state if self.own.load_state else {**kept, **state})
        if self.own.load_state:
            vars(machine).update(kept)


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
        """Return the state, for snapshots.

        Only the framework calls this method; ``Rows`` is internal. It must be fast: copy
        references, not rows.
        """

    @abc.abstractmethod
    def load_head(self, head: Any) -> None:
        """Load everything that is not in the table into a new state.

        The head was stored as JSON, so its records arrive as lists.
        """

    @abc.abstractmethod
    def load_row(self, key: Any, row: Any) -> None:
        """Load a row, after the head and the rows before it."""

    def snapshot(self) -> StateSnapshot:
        """Return a frozen copy of the state."""
        return cast(RowsAdapter, adapter_of(self)).rows_snapshot()

    def restore(self, data: bytes) -> None:
        """Replace the state with that of a snapshot."""
        for _ in self.restore_steps([data], Position()):
            pass

    def restore_steps(self, chunks: Iterable[bytes], position: Position) -> Iterator[Step]:
        """Load a snapshot in steps; the state changes in the last one.

        Raises:
            ValueError: it is a snapshot of another machine or format, or incomplete.
        """
        replace_state = yield from adapter_of(self).prepare_restore(chunks, position)
        replace_state()
