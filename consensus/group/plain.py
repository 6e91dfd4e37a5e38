"""The layer of a plain ``StateMachine`` on a bare node, such as kvstore's.

The machine receives the log's commands unchanged, and the vote is the only service. So a member
with this layer needs nothing of the framework for Python objects. A plain machine whose states are
compared gets a ``GroupMember`` instead; both keep the same files.
"""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from consensus.engine import Engine
from consensus.errors import ReadFailed, StorageError
from consensus.group.discarded import MACHINES_DIRECTORY, machine_directory, set_aside
from consensus.group.failures.resolver import Resolver
from consensus.group.failures.service import FailureService
from consensus.group.failures.votes import UNKNOWN_EFFECT, effect_of
from consensus.machines.adapter import Adapter
from consensus.machines.errors import UncertainFailure
from consensus.machines.machine_record import MachineRecord
from consensus.node.layer import NO_HANDLER, Layer
from consensus.node.parts import NodeParts
from consensus.statemachine import StateMachine, Step, Steps, failed_entry
from consensus.types import Entry, Position

CLOCK_REQUEST: Final = b'\xffRYm{"reports":{},"upgraded":true,"clock":'
"""Begins the request for the leader's time, which a member with ``compare=True`` sends."""


def is_plain(machine: StateMachine) -> bool:
    """Return whether a machine neither is a method machine nor announces one inside it."""
    has_own_attach = type(machine)._raftyard_attach is not StateMachine._raftyard_attach
    return not (has_own_attach or hasattr(machine, "_raftyard_adapter"))


def was_in_set(machine: StateMachine, engine: Engine) -> bool:
    """Return whether a set has written the machine's log, which only the framework can read."""
    return bool(MachineRecord(engine.data_directory).names_of(machine._raftyard_identity()))


class PlainMachine(Adapter):
    """A plain machine whose marked and failed commands pass the resolver."""

    def __init__(self, machine: StateMachine, resolver: Resolver) -> None:
        super().__init__(machine)
        self._resolver = resolver
        self._begun_index = 0

    def visible_index(self) -> int:
        """Return the highest index whose effect a query may have seen, also within a batch."""
        return self._begun_index

    def apply_steps(self, entries: Sequence[Entry]) -> Steps[list[Any]]:
        self._begun_index = entries[-1].index
        if entries[0].index in self._resolver.marked:  # the applier passes it alone
            return [(yield from self._settle(entries[0], None))]
        try:
            return (yield from super().apply_steps(entries))
        except UncertainFailure as failure:  # of a method machine inside this one
            if (failed := failed_entry(failure)) is None or self.own.apply_steps:
                raise  # a machine with its own batches cannot continue within one
            results = [*failed.results, (yield from self._settle(failed.entry, failure))]
        if rest := entries[len(results) :]:
            results += yield from self.apply_steps(rest)
        return results

    def restore_steps(self, chunks: Iterable[bytes], position: Position) -> Iterator[Step]:
        self._begun_index = position.index
        return super().restore_steps(chunks, position)

    def _settle(self, entry: Entry, failure: UncertainFailure | None) -> Steps[Any]:
        apply, effect = super().apply_steps, self._effect_steps
        return self._resolver.settle(entry, failure, apply, effect, is_stored=False, adapter=self)

    def _effect_steps(self) -> Steps[str]:
        """Only a method machine inside this one leaves an effect, so the framework is loaded."""
        from consensus.group.checks.hashing import complete_steps

        with contextlib.suppress(Exception):
            if not self.is_durable:
                hashes = yield from complete_steps((yield from self.hash_steps()))
                return effect_of({part: each[:12].hex() for part, each in hashes.items()}, None)
        return UNKNOWN_EFFECT


class PlainMember(Layer):
    """Attaches a plain machine to a node; see ``Layer``."""

    machine: PlainMachine
    failures: FailureService
    admits_commands = admits_reads = True

    def __init__(self, parts: NodeParts, machine: StateMachine, pause_at: int) -> None:
        self._parts = parts
        self.failures = FailureService(parts, pause_at)
        self.machine = PlainMachine(machine, self.failures.resolver)
        self.adapter = self.machine
        self.prepare = machine.prepare_command if self.adapter.own.prepare_command else None
        self._record = MachineRecord(None)
        """Stays empty for a machine on disk, which knows its own files."""
        self._resources = contextlib.ExitStack()

    def open(self) -> None:
        if not self.adapter.is_durable:
            self._record = MachineRecord(self._parts.engine.data_directory)
            self._record.check(self.adapter.identity())
        self.failures.open()

    def open_storage(self) -> None:
        if self.adapter.is_durable and self.adapter.own.open_storage:
            directory = self._parts.engine.data_directory or Path(
                self._resources.enter_context(tempfile.TemporaryDirectory(prefix="raftyard-"))
            )
            try:
                directory = machine_directory(directory, self.adapter.default_name)
                self.adapter.open_storage(directory)
            except OSError as error:
                raise StorageError(f"{directory} cannot be used: {error}") from error

    def start(self) -> None:
        self._record.write(self.adapter.identity())
        if self._parts.state.is_running:
            self.failures.start()

    def close(self) -> None:
        with self._resources:
            self.adapter.close()

    def discard(self) -> None:
        if (directory := self._parts.engine.data_directory) is not None:
            set_aside(self.adapter, directory / MACHINES_DIRECTORY / self.adapter.default_name)
        self.adapter.discard()

    async def answer(self, request: bytes) -> bytes | None:
        if request.startswith(CLOCK_REQUEST):  # the program's handler must not see it
            raise ReadFailed(NO_HANDLER)
        kind = self.failures.request
        if not request.startswith(kind.prefix):
            return None
        return kind.encode(await self.failures.answer(kind.decode(request)))
