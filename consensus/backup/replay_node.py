"""A node outside any group, to which a program gives the entries of a log one by one."""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, cast

from consensus.backup.history import StoredState
from consensus.backup.programs import ReplayedProgram
from consensus.deployment.recorder import code_digest, digests_of
from consensus.engine import EngineHost
from consensus.engines.local import LocalEngine, LocalLog
from consensus.errors import ConsensusError, Halted, ProposalDropped, Stopped
from consensus.machines.commands.versions import is_activation
from consensus.machines.labels import default_label_of, label_of
from consensus.member.node import Node
from consensus.problems import Code, advised
from consensus.services.checks.checking import hashes_of
from consensus.statemachine import StateMachine
from consensus.types import Committed, Entry, Position, Proposal

_WAIT_S: Final = 365 * 24 * 3600.0
"""A debugger may stop a command for a long time."""
_PLACEHOLDER: Final = b"replay"


class _ReplayEngine(LocalEngine):
    """Commits only the ``next_entries``, each in place of a placeholder that the node proposes."""

    def __init__(self, directory: Path, snapshot: StoredState | None) -> None:
        super().__init__("replay", LocalLog())
        self.data_directory = directory
        self._snapshot = snapshot
        self.next_entries: list[Entry] = []

    async def start(self, host: EngineHost) -> None:
        position, chunks = host.position(), list[bytes]()
        if self._snapshot is not None:
            position, chunks = self._snapshot.position, cast(list[bytes], self._snapshot.chunks())
        if position.index:
            self._log.snapshot, self._log.first_index = (position, chunks), position.index + 1
        await super().start(host)

    def propose(self, proposals: Sequence[Proposal]) -> None:
        for identity, _, command in proposals:
            if command == _PLACEHOLDER:
                term, index, clock_ms, command = self.next_entries.pop()
                proposal = Proposal(identity, clock_ms, command)
                self._log.entries.append(Committed.of(term, index, [proposal]))
            elif self._host is not None:
                self._host.dropped(identity, ProposalDropped("a replay has no group"))
        self.wake()

    def compact(self) -> None:
        pass

    async def save_snapshot(self) -> None:
        pass


class ReplayNode(Node):
    """Applies entries exactly as a member does, and does none of a member's background work.

    Args:
        machine, skip_calls: see ``Node``.
        directory: a temporary data directory.
        snapshot: the first state; None for the state in ``directory``, or else the initial one.
    """

    def __init__(
        self,
        machine: StateMachine,
        directory: Path,
        snapshot: StoredState | None,
        skip_calls: Sequence[str],
    ) -> None:
        self._source = _ReplayEngine(directory, snapshot)
        self._unused: dict[str, Mapping[str, bytes] | None] = {}
        """The first hashes of the machines in memory that had applied no command."""
        self._activations: set[int] = set()
        super().__init__(machine, self._source, skip_calls=skip_calls)

    async def start(self) -> None:
        group = self.group  # before the start, so that it applies a plain machine too
        group.is_replay = True
        await super().start()
        group.fail(Stopped("a replay has no background work"))
        self._proposals.release(math.inf)
        self.check_running()
        router = group.router
        self._unused = {
            name: hashes_of(adapter)
            for name, adapter in router.in_memory.items()
            if name not in router.used
        }

    def note_changed_machines(self) -> None:
        """Count a machine that the program has changed as used.

        A group gives an unused machine the initial state of its declared version.
        """
        router = self.group.router
        for name in self._unused.keys() - router.used:
            if hashes_of(router.adapters[name]) != self._unused[name]:
                router.used.add(name)

    def program(self) -> ReplayedProgram:
        """Return the program of this node, as a member would record it."""
        adapters = self.group.router.adapters.values()
        program = self.group.monitor.exchange.table.own["program"]
        with_methods = self.group.router.with_methods.values()
        label = default_label_of(adapters)
        code = code_digest(program, with_methods, label) if label else ""
        return ReplayedProgram(digests_of(program, label_of(adapters)), code)

    @property
    def applied(self) -> Position:
        return self._applier.applied

    def check_running(self) -> None:
        """Raise ``Halted`` if the replay cannot continue."""
        if self._state.halt_reason:
            raise Halted(self._state.halt_cause)
        if not (index := self.group.failures.paused_index):
            return
        cause = (
            "the command failed differently than it did in the group, or the group has not "
            "decided about it"
        )
        remedy = f"Use an earlier index, or skip the command (--skip {index})"
        if index in self._activations:
            cause = "the group ran another migration there, or it has failed only here"
            remedy = (
                "Use the release that the group ran at that time. If the log has a later entry "
                f"for the same version, this attempt changed nothing: pass --skip {index}"
            )
        text = f"the replay cannot pass index {index}: {cause}"
        raise Halted(advised(Code.MEMBER_HALTED, text, remedy=remedy))

    def forget_verdicts(self) -> None:
        """Apply the following entries whatever the group has decided about their indexes.

        They need no label either: a restored group takes the label of its program.
        """
        self.group.gate.replace_state(self.group.gate.new_state())
        self.group.failures.resolver.marked.clear()

    async def apply_entries(self, entries: Sequence[Entry]) -> list[Any]:
        """Apply the entries after ``applied``, and return their results."""
        self.check_running()
        self._activations.update(each.index for each in entries if is_activation(each.command))
        self._source.next_entries = [*reversed(entries)]
        placeholders = [_PLACEHOLDER] * len(entries)
        applying = asyncio.create_task(
            self._proposals.propose_all(placeholders, _WAIT_S, self._loop)
        )
        try:
            with contextlib.suppress(Halted):
                await self._applier.wait_paused(entries[-1].index)
            self.check_running()
            outcomes = await applying
        finally:
            applying.cancel()
        for each in outcomes:
            if isinstance(each, ConsensusError):
                raise each
        return [each.result for each in outcomes if not isinstance(each, ConsensusError)]
