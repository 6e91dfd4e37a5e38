"""Several state machines in one log.

A command or query is the name of a machine, a space, and the request for that machine. A snapshot
is a sequence of frames, each preceded by its length: a header with the names, then the snapshot of
each machine followed by an empty frame.
"""

from __future__ import annotations

import contextlib
import json
import struct
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain
from typing import Any, Final

from consensus.errors import ConfigError, InvalidCommand, StorageError
from consensus.machines.calls import decode_call, encode_call
from consensus.machines.results import refusal_result
from consensus.machines.unknown_calls import UnknownCall
from consensus.statemachine import MachineIdentity, NodeContext, StateMachine, StateSnapshot
from consensus.types import Entry, Position

FORMAT: Final = ["MachineSet", 1]
FRAME_BYTES: Final = 32 * 1024
_LENGTH: Final = struct.Struct("<I")
_new: Final = tuple.__new__


def prefix_of(name: str) -> bytes:
    """Return the bytes with which requests for the machine ``name`` begin."""
    return f"{name} ".encode()


class MachineSet(StateMachine):
    """Several state machines that share one group, port and data directory.

    A ``Replica`` has one. For ``raftyard serve shop:machines``, define it in ``shop.py``::

        machines = MachineSet(visits=Counter(), jobs=Queue())

    Call them with ``raftyard call visits.add amount=1`` or ``proxy(client, Counter, "visits")``.

    Args:
        machines: machines with their state in memory, by name.
    """

    def __init__(self, /, **machines: StateMachine) -> None:
        self.machines: dict[str, StateMachine] = {}
        self._used: set[str] = set()
        """Machines that have applied a command. A member may lack the others."""
        self._skipped: frozenset[str] = frozenset()
        for name, machine in machines.items():
            self.add(name, machine)

    def add(self, name: str, machine: StateMachine) -> None:
        """Add a machine before the member starts.

        Raises:
            ConfigError: the name is in use or not an identifier, or the machine is durable.
            TypeError: ``machine`` is not an instance of a state machine.
        """
        if not isinstance(machine, StateMachine):
            raise TypeError(f"{machine!r} is not an instance of a state machine, as Counter() is")
        if not name.isidentifier():
            raise ConfigError(f"name={name!r}: use letters, digits and underscores")
        if name in self.machines:
            raise ConfigError(f"there is a machine named {name!r} already: pass another name=")
        if any(machine is other for other in self.machines.values()):
            raise ConfigError(f"{name!r} is an object that is replicated already: create another")
        if machine._raftyard_identity() is None:
            raise ConfigError(f"{name!r} keeps its state on disk and needs a Node of its own")
        self.machines[name] = machine

    def prepare_command(self, command: bytes) -> bytes:
        name, command = self._route(command)
        return prefix_of(name) + self.machines[name].prepare_command(command)

    def apply(self, entry: Entry) -> Any:
        return self.apply_batch([entry])[0]

    def apply_batch(self, entries: Sequence[Entry]) -> list[Any]:
        results: list[Any] = []
        run: list[Entry] = []  # consecutive entries of one machine
        current = b""
        for term, index, clock_ms, command in entries:
            name, _, command = command.partition(b" ")
            if name != current and run:
                results += self._apply_run(current, run)
                run = []
            current = name
            run.append(_new(Entry, (term, index, clock_ms, command)))
        return results + self._apply_run(current, run) if run else results

    def query(self, request: bytes) -> Any:
        name, request = self._route(request)
        return self.machines[name].query(request)

    def snapshot(self) -> StateSnapshot:
        snapshots = {}
        with contextlib.ExitStack() as on_error:
            for name in sorted(self.machines):
                snapshots[name] = self.machines[name].snapshot()
                on_error.callback(snapshots[name].release)
            on_error.pop_all()
        return _SetSnapshot(snapshots, sorted(self._used))

    def restore(self, data: bytes) -> None:
        for _ in self.restore_steps([data], Position()):
            pass

    def restore_steps(self, chunks: Iterable[bytes], position: Position) -> Iterator[None]:
        frames = _read_frames(chunks)
        *found, names, used = json.loads(next(frames))
        if found != FORMAT:
            raise ValueError(f"not a snapshot of the format {FORMAT}")
        prepared = []
        for name in names:
            snapshot = iter(frames.__next__, b"")
            if name in self.machines:
                steps = self.machines[name]._raftyard_prepare_restore(snapshot, position)
                prepared.append((yield from steps))
            elif name in used and name not in self._skipped:
                raise UnknownCall(_missing(name))
            for _ in snapshot:
                yield
        for replace_state in prepared:  # all in one step
            replace_state()
        self._used = self.machines.keys() & used

    def close(self) -> None:
        for machine in self.machines.values():
            machine.close()

    def _route(self, request: bytes) -> tuple[str, bytes]:
        """Return the machine's name and its request; a JSON call names ``machine.method``."""
        if request.startswith(b"{"):
            call = decode_call(request)
            name, _, method = call.method.rpartition(".")
            if call.tagged_text:
                name = ""  # only plain JSON can be encoded again without the machine's classes
            request = encode_call(method, call.arguments)
        else:
            prefix, _, request = request.partition(b" ")
            name = prefix.decode(errors="replace")
        if name not in self.machines:
            raise InvalidCommand(
                f"the call must name one of the machines {', '.join(self.machines)}, "
                "as NAME.METHOD or with proxy(..., name=NAME)"
            )
        return name, request

    def _apply_run(self, prefix: bytes, entries: list[Entry]) -> list[Any]:
        name = prefix.decode(errors="replace")
        if name in self.machines:
            self._used.add(name)
            return self.machines[name].apply_batch(entries)
        if name in self._skipped:
            return [refusal_result(f"skipped: there is no machine {name!r}")] * len(entries)
        raise UnknownCall(_missing(name))

    def _identities(self) -> dict[str, MachineIdentity]:
        found = {name: machine._raftyard_identity() for name, machine in self.machines.items()}
        return {name: identity for name, identity in found.items() if identity is not None}

    def _raftyard_identity(self) -> MachineIdentity:
        classes = {name: [identity.name] for name, identity in self._identities().items()}
        return MachineIdentity("MachineSet", commands=classes)

    def _raftyard_attach(self, context: NodeContext) -> None:
        self._skipped = context.skipped_calls
        identities = self._identities()
        for name, classes in context.recorded_commands.items():
            identity = identities.get(name)
            if identity is None:
                if name not in self._skipped:
                    raise StorageError(_missing(name))
            elif {identity.name, *identity.former_names}.isdisjoint(classes):
                raise StorageError(
                    f"the stored machine {name!r} is a {classes[-1]}, not a {identity.name}. "
                    f'Use another name, or declare renamed_from="{classes[-1]}" in the class'
                )
        for machine in self.machines.values():
            machine._raftyard_attach(NodeContext(skipped_calls=self._skipped))

    def _raftyard_due_commands(self, now_ms: int) -> list[bytes]:
        return [
            prefix_of(name) + command
            for name, machine in self.machines.items()
            for command in machine._raftyard_due_commands(now_ms)
        ]


def _missing(name: str) -> str:
    return (
        f"the group has a machine {name!r} that this program does not have. Add it, or discard its "
        f'state with skip_calls=["{name}"] (--skip-call {name}) on every member'
    )


class _SetSnapshot(StateSnapshot):
    def __init__(self, snapshots: Mapping[str, StateSnapshot], used: list[str]) -> None:
        self._used = used
        self._snapshots = snapshots

    def freeze_steps(self) -> Iterator[None]:
        return chain.from_iterable(each.freeze_steps() for each in self._snapshots.values())

    def chunks(self) -> Iterator[bytes]:
        yield _frame(json.dumps([*FORMAT, list(self._snapshots), self._used]).encode())
        for snapshot in self._snapshots.values():
            # Frames have a fixed size, so that equal states have equal bytes on all members.
            buffer = bytearray()
            for chunk in snapshot.chunks():
                buffer += chunk
                while len(buffer) >= FRAME_BYTES:
                    yield _frame(buffer[:FRAME_BYTES])
                    del buffer[:FRAME_BYTES]
            yield (_frame(buffer) if buffer else b"") + _frame(b"")

    def release(self) -> None:
        for snapshot in self._snapshots.values():
            snapshot.release()


def _frame(data: bytes | bytearray) -> bytes:
    return _LENGTH.pack(len(data)) + data


def _read_frames(chunks: Iterable[bytes]) -> Iterator[bytes]:
    buffer = bytearray()
    for chunk in chunks:
        buffer += chunk
        while len(buffer) >= _LENGTH.size:
            end = _LENGTH.size + _LENGTH.unpack_from(buffer)[0]
            if len(buffer) < end:
                break
            yield bytes(buffer[_LENGTH.size : end])
            del buffer[:end]
    raise ValueError("not a complete snapshot of a MachineSet")
