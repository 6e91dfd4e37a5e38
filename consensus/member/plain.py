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
from typing import Any

from consensus.engine import Engine
from consensus.machines.adapter import Adapter, PlainAdapter
from consensus.machines.outcomes.errors import UncertainFailure
from consensus.machines.sessions import reject_sessions
from consensus.machines.state.machine_record import MachineRecord
from consensus.node.layer import CommandKinds, Layer
from consensus.node.parts import NodeParts
from consensus.runtime.system.file_errors import directory_errors
from consensus.services.discarded import MACHINES_DIRECTORY, machine_directory, set_aside
from consensus.services.failures.resolver import Resolver
from consensus.services.failures.service import FailureService
from consensus.services.failures.votes import UNKNOWN_EFFECT, effect_of
from consensus.services.service import answer_request
from consensus.statemachine import StateMachine, Steps, failed_entry
from consensus.types import Entry, Position


def was_in_set(machine: StateMachine, engine: Engine) -> bool:
    """Return whether a set has written the machine's log, which only the framework can read."""
    return bool(MachineRecord(engine.data_directory).names_of(machine._raftyard_identity()))


class PlainMachine(PlainAdapter):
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

    def restore_steps(self, chunks: Iterable[bytes], position: Position) -> Steps[None]:
        self._begun_index = position.index
        return super().restore_steps(chunks, position)

    def _settle(self, entry: Entry, failure: UncertainFailure | None) -> Steps[Any]:
        apply, effect = super().apply_steps, self._effect_steps
        return self._resolver.settle(entry, failure, apply, effect, is_stored=False, adapter=self)

    def _effect_steps(self) -> Steps[str]:
        """Only a method machine inside this one leaves an effect, so the framework is loaded."""
        from consensus.services.checks.hashing import complete_steps

        with contextlib.suppress(Exception):
            if (begun := (yield from self.storage.effect_steps())) is not None:
                hashes = yield from complete_steps(begun)
                return effect_of({part: each[:12].hex() for part, each in hashes.items()}, None)
        return UNKNOWN_EFFECT


@contextlib.contextmanager
def storage_directory(engine: Engine, resources: contextlib.ExitStack) -> Iterator[Path]:
    """Yield the data directory, or a temporary one that lasts as long as ``resources``."""
    directory = engine.data_directory or Path(
        resources.enter_context(tempfile.TemporaryDirectory(prefix="raftyard-"))
    )
    with directory_errors(directory):
        yield directory


class PlainFiles:
    """What a data directory has for a plain machine in memory: the record of its class."""

    needs_snapshots = True
    """Whether a start without a snapshot applies the log again."""

    def __init__(self, adapter: Adapter, record: MachineRecord) -> None:
        self._adapter = adapter
        self._record = record

    def check(self) -> None:
        """Raise ``StorageError`` if the data belong to another machine."""
        identity = self._adapter.identity()
        reject_sessions(self._record, [identity.name])
        self._record.check(identity)

    def write_record(self) -> None:
        self._record.write(self._adapter.identity())

    def open(self, engine: Engine, resources: contextlib.ExitStack) -> None:
        """Let the machine open its own files."""

    def set_aside(self, engine: Engine) -> None:
        """Keep the machine's own files, before its state is discarded."""


class _OwnFiles(PlainFiles):
    """A plain machine on disk has a directory instead of a record."""

    needs_snapshots = False

    def check(self) -> None:
        """The machine recognizes its files."""

    def write_record(self) -> None:
        """There is none."""

    def open(self, engine: Engine, resources: contextlib.ExitStack) -> None:
        if self._adapter.own.open_storage:
            with storage_directory(engine, resources) as directory:
                self._adapter.open_storage(machine_directory(directory, self._adapter.default_name))

    def set_aside(self, engine: Engine) -> None:
        if (directory := engine.data_directory) is not None:
            set_aside(self._adapter, directory / MACHINES_DIRECTORY / self._adapter.default_name)


def plain_files(adapter: Adapter, record: MachineRecord) -> PlainFiles:
    """Return the files of a plain machine in the data directory that has this record."""
    return (_OwnFiles if adapter.is_durable else PlainFiles)(adapter, record)


class PlainKinds(CommandKinds):
    """Asks a plain machine about its commands. Its methods are bound here to save a call each."""

    def __init__(self, machine: StateMachine) -> None:
        self.never_waits = machine._raftyard_never_waits  # type: ignore[method-assign]
        self.is_never_shed = machine._raftyard_is_never_shed  # type: ignore[method-assign]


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
        self._resources = contextlib.ExitStack()
        self.kinds = PlainKinds(machine)

    def open(self) -> None:
        self._files = plain_files(self.adapter, MachineRecord(self._parts.engine.data_directory))
        self._files.check()
        self.failures.open()

    def open_storage(self) -> None:
        self._files.open(self._parts.engine, self._resources)

    def start(self) -> None:
        self._files.write_record()
        if self._parts.state.is_running:
            self.failures.start()

    def close(self) -> None:
        with self._resources:
            self.adapter.close()

    def discard(self) -> None:
        self._files.set_aside(self._parts.engine)
        self.adapter.discard()

    async def answer(self, request: bytes) -> bytes | None:
        return await answer_request([self.failures], request)
