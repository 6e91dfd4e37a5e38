"""Stops a member whose state differs, saves that state, and has it replaced.

The package's docstring has the invariants. Everything here follows from the stored record and the
latest reports, and is recomputed after each exchange, so it continues after a crash.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator, Sequence
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from typing import Final

from consensus.errors import (
    ChangeRefused,
    ConsensusError,
    OutcomeUnknown,
    ProposalDropped,
    ReadFailed,
)
from consensus.machines.router import Router
from consensus.machines.source.sources import source_files
from consensus.node.parts import NodeParts
from consensus.node.voters import voters_of
from consensus.problems import Problem
from consensus.runtime.concurrency.supervisor import TaskSupervisor
from consensus.runtime.concurrency.threadpool import ThreadPool
from consensus.runtime.logerrors import without_program_messages
from consensus.runtime.logs import get_logger
from consensus.services.checks.divergence import messages, verdicts
from consensus.services.checks.divergence.parts import DecisiveParts, has_same_program
from consensus.services.checks.divergence.record import (
    FILE,
    DivergenceRecord,
    kept_copies,
    new_copy,
)
from consensus.services.checks.divergence.verdicts import Comparison, Series, StateVerdict
from consensus.services.checks.monitor import TICK_S, Monitor
from consensus.services.failures.progress import WrongReplay
from consensus.services.gate import Gate
from consensus.services.reports.standing import Split, Standing, Trust, standing_of
from consensus.services.reports.table import MemberReport
from consensus.services.service import AppliedState, Service

log = get_logger(__name__)

REPEAT_MS: Final = 3_600_000
"""A member that is outvoted within this time after a rebuild is excluded."""
COPIES_MAX: Final = 3
"""So is a member with this many copies, which would otherwise fill the disk over the months."""
FOLLOW_UPS: Final = 3
"""The extra exchanges after a hash that has no verdict yet. The others may be a little slower."""
RETRY_S: Final = 1.0
HEARD_S: Final = 10.0
"""A trusted voter that has been silent for this long no longer prevents a choice."""
REPLAY_S: Final = 10.0
"""How long a copy waits for commands that the member has to replay or has not yet received."""

_COPY: Final = "copy the state that differs"
_REBUILD: Final = "replace the state that differs"


class DivergenceGuard(Service):
    """Judges one member's state, and decides whether the member may use it.

    Args:
        first_index: returns the first log index whose hashes can be compared; None if no hashes
            can be compared now.
        on_stop: wakes the callers that wait for the state to change.

    Attributes:
        save_copy: writes a backup. The host sets it before the start. A member without a host, a
            directory, or an engine that can replace its state only reports differences.
    """

    def __init__(
        self,
        parts: NodeParts,
        router: Router,
        monitor: Monitor,
        gate: Gate,
        applied: Callable[[], AppliedState],
        *,
        tasks: TaskSupervisor,
        files: ThreadPool,
        first_index: Callable[[], int | None],
        on_stop: Callable[[], None],
    ) -> None:
        self._parts = parts
        self._engine = parts.engine
        self._name = parts.engine.node_id
        self._router = router
        self._monitor = monitor
        self._exchange = monitor.exchange
        self._table = monitor.exchange.table
        self._gate = gate
        self._applied = applied
        self._tasks = tasks
        self._files = files
        self._first_index = first_index
        self._on_stop = on_stop
        self.save_copy: Callable[[Path], Awaitable[object]] | None = None
        self._directory: Path | None = None
        """None if the member only reports differences."""
        self._record = DivergenceRecord()
        self._saving: Future[None] | None = None
        self._has_started = False
        self._comparisons: list[Comparison] = []
        """The last two, of the current state and by the rule that applies now."""
        self._seen_requests: dict[str, object] = {}
        """The latest hashes of each member that wants a comparison."""
        self._awaited_hash: object = None
        self._follow_ups = 0
        self._copies: list[Path] = []
        self._copy_error = ""
        self._spare_copy: Path | None = None
        """A copy of the state that the member still has, because it has not restarted since."""
        self._second_copy_index = 0
        """The index of the split if the spare copy precedes it, and otherwise 0."""
        self.is_stopped = False
        """See ``Standing``. It is an attribute, because every call tests it."""

    def open(self) -> None:
        if self.save_copy is None or not self._engine.capabilities.state_transfer:
            return
        if (directory := self._engine.data_directory) is not None:
            self._directory = directory
            self._decisive = DecisiveParts(self._router)
            self._record = FILE.read(directory, DivergenceRecord.from_json) or self._record
            self._copies = kept_copies(directory)
            self._monitor.replay.on_difference = self._halt_if_alone
            self._publish()

    def start(self) -> None:
        if self._directory is not None:
            self._has_started = True
            self._exchange.listeners.insert(0, self._update)  # the others use its problem
            self._act()

    # -- calls ---------------------------------------------------------------------------------

    @property
    def standing(self) -> Standing:
        record = self._record
        is_suspect = any(it.verdict is not StateVerdict.AGREES for it in self._comparisons[-1:])
        wants_hashes = is_suspect or record.trust is Trust.UNVERIFIED
        return Standing(record.trust, record.split, record.needs_copy, wants_hashes)

    @property
    def is_informed(self) -> bool:
        """False until the member has heard from a leader whether the group is split."""
        return self._directory is None or self._exchange.known.is_set()

    def problem(self) -> Problem:
        """Return why the member is stopped."""
        return messages.stopped(self._name, self._record, self._copy_error)

    def problems(self) -> Iterator[Problem]:
        """Yield a warning for each copy. An operator dismisses it by moving the file away."""
        return (messages.copy_kept(path) for path in self._existing_copies())

    def _existing_copies(self) -> list[Path]:
        return [path for path in self._copies if path.exists()]

    def check_reads(self, *, linearizable: bool) -> None:
        """Raise ``ReadFailed`` unless a caller may see the state.

        In an open split, no state is known to be wrong, so a caller can still ask for this one.
        """
        if self.is_stopped and (linearizable or self.standing.is_distrusted):
            raise ReadFailed(self.problem())

    def check_commands(self) -> None:
        """Raise ``ProposalDropped`` if the member is stopped."""
        if self.is_stopped:
            raise ProposalDropped(self.problem())

    async def wait_repaired(self, timeout_s: float) -> None:
        """Wait while the member is stopped and needs no operator; raise ``ReadFailed`` on timeout.

        A member that needs an operator counts as started. Otherwise its program would exit, and
        the group would lose a vote, and a way to back up or choose this state.
        """
        try:
            async with asyncio.timeout(timeout_s):
                while self.standing.is_distrusted and self._record.trust is not Trust.EXCLUDED:
                    if not self._parts.state.is_running:
                        raise self._parts.state.error()
                    await self._gate.wait_changed(TICK_S / 5)
        except TimeoutError:
            raise ReadFailed(self.problem()) from None

    @property
    def is_source(self) -> bool:
        """Whether another member may take this state (invariant 3).

        A member that a majority has outvoted once waits for the second comparison.
        """
        is_suspect = any(it.verdict is StateVerdict.OUTVOTED for it in self._comparisons[-1:])
        return not (self.is_stopped or is_suspect)

    def may_send(self, receiver: str) -> bool:
        """Return whether this leader's snapshot may replace a member's state (invariant 4)."""
        return self.is_source and not standing_of(self._table.others.get(receiver)).needs_copy

    async def choose(self, timeout_s: float) -> None:
        """Declare this member's state the right one; see ``Replica.choose_state``."""
        if not await self._reach_leader(timeout_s):
            raise ReadFailed(f"{self._name} was not chosen: no leader has answered")
        record, applier = self._record, self._parts.applier
        if self.is_stopped:
            if trusted := self._trusted_voters():
                raise ChangeRefused(
                    f"the group already answers from the state of {trusted[0]}. If that member is "
                    f"lost, try again in {HEARD_S:g} s. If its state is wrong, restore a backup"
                )
            if self._name not in voters_of(self._engine):
                raise ChangeRefused(f"{self._name} is a learner, so it cannot lead: choose a voter")
            if applier.is_restoring or not self._engine.has_state:
                raise ChangeRefused(f"{self._name} is waiting for a state: choose another voter")
            index = max(record.split.index, record.stopped_index, applier.applied.index)
            number = record.split.number + 1
            self._settle(Split(number, True, self._name, index, (), record.cause, record.part))
            self._act()
        elif record.split.chosen != self._name:
            raise ChangeRefused(
                f"{self._name} answers calls, so there is nothing to choose. To replace the state "
                "of another member, rebuild that member"
            )
        if self._saving is not None:
            await asyncio.wait([asyncio.wrap_future(self._saving)], timeout=timeout_s)
        if not await self._reach_leader(timeout_s):
            raise OutcomeUnknown("the choice takes effect when this member reaches a leader")
        if (chosen := self._record.split.chosen) != self._name:
            raise ChangeRefused(f"another request has chosen {chosen or 'another state'}")

    def _trusted_voters(self) -> list[str]:
        """Return the other voters that may have answered callers since the last split.

        A majority can end a split while an operator is still deciding. A choice would then
        contradict those answers. A follower hears only from the leader, but a stopped leader soon
        gives way to a trusted voter.
        """
        others, split = self._table.others, self._record.split
        standings = {name: standing_of(it) for name, it in others.items() if "standing" in it}
        return [
            name
            for name in sorted(standings.keys() & voters_of(self._engine))
            if not standings[name].is_stopped and standings[name].split.is_same_event(split)
            if self._table.told_label(name, HEARD_S) is not None
        ]

    async def _reach_leader(self, timeout_s: float) -> bool:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while self._parts.state.is_running:
                    if await self._exchange.refresh():
                        return True
                    await asyncio.sleep(TICK_S)
        return False

    # -- judging -------------------------------------------------------------------------------

    def _update(self) -> None:
        """Draw the conclusions from the latest reports."""
        standings = {name: standing_of(report) for name, report in self._table.others.items()}
        self._learn(max((each.split for each in standings.values()), default=Split()))
        first_index = self._first_index()
        if first_index is None or self._record.trust in (Trust.OUTVOTED, Trust.EXCLUDED):
            self._comparisons = []
        else:
            # The hashes of a member that has missed a choice may be of the state that has lost.
            peers = {
                name: standings[name]
                for name, report in self._table.others.items()
                if "standing" in report and standings[name].split.is_same_event(self._record.split)
                if has_same_program(self._table.own, report)
            }
            self._compare(peers, first_index)
            self._conclude()
            self._hurry(peers)
        self._act()

    def _learn(self, split: Split) -> None:
        """Adopt a later split or its end. Only a new one makes a trusted member prove its state."""
        record = self._record
        if split <= record.split:
            return
        is_affected = not split.is_settled or self._name in split.members
        if record.trust is Trust.TRUSTED and is_affected and not split.is_same_event(record.split):
            if self._gate.is_current:  # after a settlement, a comparison decides about the copy
                needs_copy = not split.is_settled
            else:  # it cannot compare, and has only the state that it has stored earlier, if any
                needs_copy = self._applied().restored_index > 0
            needs_copy &= self._engine.has_state
            record = self._stopped(Trust.UNVERIFIED, split.cause, split.part, needs_copy)
        self._store(record._replace(split=split))

    def _compare(self, peers: dict[str, Standing], first_index: int) -> None:
        split, voters = self._record.split, voters_of(self._engine)
        judge: verdicts.Judge = partial(
            verdicts.by_majority, is_voter=self._name in voters, voters=len(voters)
        )
        if self.is_stopped:
            first_index = max(first_index, split.index)
            judge = verdicts.by_trusted_voters if split.is_settled else judge
        counted = Trust.TRUSTED if split.is_settled else Trust.UNVERIFIED
        opinions = {
            name: self._series(self._table.others[name], first_index)
            for name, standing in peers.items()
            if name in voters and standing.trust is counted
        }
        latest = verdicts.compare(self._series(self._table.own, first_index), opinions, judge)
        earlier = [each for each in self._comparisons if each.index >= first_index]
        self._comparisons = verdicts.merge(earlier, [*latest])

    def _series(self, report: MemberReport, first_index: int) -> Series:
        return [
            (index, fingerprint)
            for index, hashes in report["hashes"]
            if index >= first_index
            if (fingerprint := self._decisive.fingerprint(hashes)) is not None
        ]

    def _conclude(self) -> None:
        record, split = self._record, self._record.split
        if self._comparisons and self._comparisons[-1].verdict is StateVerdict.AGREES:
            if self.is_stopped and (split.is_settled or self._name in voters_of(self._engine)):
                self._settle(split)
        elif split.is_settled and (found := verdicts.confirmed(self._comparisons)):
            cause, part = messages.difference(self._name, found)
            if found.verdict is StateVerdict.SPLIT:
                self._learn(Split(split.number + 1, False, "", found.index, (), cause, part))
                return
            is_repeated = 0 <= self._parts.clock.wall_ms() - record.rebuilt_ms < REPEAT_MS
            is_repeated = is_repeated or len(self._existing_copies()) >= COPIES_MAX
            is_decided = self.is_stopped and bool(split.chosen)  # by an operator
            trust = Trust.EXCLUDED if is_repeated and not is_decided else Trust.OUTVOTED
            needs_copy = self._spare_copy is None or self._needs_second_copy()
            self._store(self._stopped(trust, cause, part, needs_copy))

    def _stopped(self, trust: Trust, cause: str, part: str, needs_copy: bool) -> DivergenceRecord:
        record = self._record._replace(trust=trust, cause=cause, part=part, needs_copy=needs_copy)
        if self.is_stopped:
            return record
        return record._replace(stopped_index=self._parts.applier.applied.index)

    def _settle(self, split: Split) -> None:
        """Trust this member's state again, and end the ``split`` if that is still to be done."""
        if not (split.is_settled and split.members):
            members = tuple(member.id for member in self._engine.status().members)
            split = split._replace(is_settled=True, members=members)
        if self._spare_copy is not None:
            self._files.submit(self._spare_copy.unlink)
        self._store(DivergenceRecord(split=split, rebuilt_ms=self._record.rebuilt_ms))

    def _hurry(self, peers: dict[str, Standing]) -> None:
        """Hash again soon if a member waits for a comparison, and ask for the others' hashes.

        Another member's wish counts once for each of its hashes, so that the last report of a
        member that is down does not keep a busy group hashing. At the index of an idle group, it
        counts until this member's hash is confirmed.
        """
        others, index = self._table.others, self._parts.applier.applied.index
        requests = {name: others[name]["hashes"] for name, it in peers.items() if it.wants_hashes}
        is_requested = any(
            self._seen_requests.get(name) != hashes or index in dict(hashes)
            for name, hashes in requests.items()
        )
        self._seen_requests = dict(requests)
        wants_hashes = self.standing.wants_hashes
        if is_requested or wants_hashes:
            self._monitor.hash_soon()
        hashes = self._table.own["hashes"]
        if hashes is not self._awaited_hash:  # each new hash replaces the list
            self._awaited_hash, self._follow_ups = hashes, FOLLOW_UPS
        judged = [each.index for each in self._comparisons]
        if self._follow_ups and hashes and peers and (wants_hashes or hashes[-1][0] not in judged):
            self._tasks.run_once("ask for hashes", self._follow_up)

    async def _follow_up(self) -> None:
        await asyncio.sleep(TICK_S)
        self._follow_ups -= 1
        self._exchange.request()

    def _halt_if_alone(self, cause: str, differing: Sequence[tuple[str, str]]) -> None:
        """Halt a member whose replay has changed the work of commands, if nobody can outvote it.

        The first new command would otherwise make the wrong state permanent. The log and the hashes
        of the last run stay, so each startup decides again, and nothing else has to be stored.

        Two kinds of programs only report the difference. A fix, which has a hand-written label, may
        change the effect of old commands on purpose. And a program that is known to break the rules
        can never reproduce its state, so a halt would recover nothing.
        """
        if self._monitor.replay.has_peers or self._first_index() is None:
            return
        has_mistakes = any(each.get("mistakes") for each in self._table.own["program"].values())
        if has_mistakes or not source_files(self._gate.label):
            return
        if any(self._decisive.includes(machine, part) for machine, part in differing):
            assert self._directory is not None
            self._parts.state.halt(messages.wrong_replay(cause, self._directory))
            raise WrongReplay(cause)  # no later command of the batch may run

    def state_replaced(self) -> None:
        """Trust a snapshot that arrives while the member runs. Its own says nothing new."""
        self._comparisons = []
        record = self._record
        if not (self._has_started and self.is_stopped and self._parts.applier.is_restoring):
            return
        self._spare_copy = None
        if record.trust is not Trust.UNVERIFIED:
            record = record._replace(rebuilt_ms=self._parts.clock.wall_ms())
        if record.split.is_settled:
            self._store(DivergenceRecord(split=record.split, rebuilt_ms=record.rebuilt_ms))
        else:  # the snapshot was sent before the split
            self._store(record._replace(trust=Trust.UNVERIFIED, needs_copy=False))
        self._exchange.request()

    def note_discarded(self) -> None:
        """Wait for the leader's state, because an operator or damage has discarded this one."""
        self._spare_copy = None
        if self.is_stopped:
            self._store(self._record._replace(trust=Trust.OUTVOTED, needs_copy=False))

    # -- acting --------------------------------------------------------------------------------

    def _store(self, record: DivergenceRecord) -> None:
        previous, self._record = self._record, record
        if (previous.trust, previous.split[:3]) != (record.trust, record.split[:3]):
            self._comparisons = []  # another rule applies
            self._exchange.request()  # which calls ``_update`` again
        self._saving = self._files.submit(FILE.write, self._directory, record.to_json())
        if record.trust is Trust.TRUSTED:
            self._spare_copy = None
        if not record.needs_copy:
            self._copy_error = ""
        self._publish()

    def _publish(self) -> None:
        """Make the record take effect on calls, in the status and in this member's report."""
        standing, previous = self.standing, standing_of(self._table.own)
        self.is_stopped = standing.is_stopped
        problem = self.problem() if self.is_stopped else None
        self._parts.proposals.distrust = problem or ""
        self._monitor.reported.replace("divergence", {problem: problem} if problem else {})
        if standing != previous or "standing" not in self._table.own:
            self._table.own["standing"] = standing
            self._table.own["version"] += 1
            self._exchange.request()
        if self.is_stopped and not previous.is_stopped:
            self._on_stop()
        if previous.is_stopped and not self.is_stopped:
            log.warning("this member answers calls again")
        if standing.is_distrusted or previous.is_distrusted:
            # The engine then hands the leadership on, and declines to take it over.
            self._engine.set_machine_stalled(standing.is_distrusted)

    def _act(self) -> None:
        if self._needs_second_copy() and not self._record.needs_copy:
            self._store(self._record._replace(needs_copy=True))
        record = self._record
        if self._saving is not None and self._saving.done() and self._saving.exception():
            log.warning(f"cannot write {FILE.name}", error=repr(self._saving.exception()))
            self._store(record)
        self._publish()
        if record.needs_copy:
            self._tasks.run_once(_COPY, self._copy)
        else:
            self._tasks.cancel(_COPY)
        if record.trust is Trust.OUTVOTED and not record.needs_copy and self._gate.is_current:
            self._tasks.run_once(_REBUILD, self._rebuild)
        elif not self._parts.applier.is_restoring:  # otherwise the request ends with the restore
            self._tasks.cancel(_REBUILD)

    async def _copy(self) -> None:
        """Save the state with every command whose effect a caller may have seen (invariant 4).

        A member can hear of a split before it has applied the command that caused it. It cannot
        wait for that command forever, because it may need a snapshot to catch up. So it saves an
        early copy, and replaces that if the command arrives.
        """
        assert self._directory is not None and self.save_copy is not None
        applier, split_index = self._parts.applier, self._record.split.index
        with contextlib.suppress(TimeoutError, ConsensusError):
            async with asyncio.timeout(REPLAY_S):
                await applier.wait_paused(max(self._record.stopped_index, split_index))
        while self._record.needs_copy:
            try:
                await applier.wait_delivered()
                path = new_copy(self._directory, index := applier.applied.index)
                await self.save_copy(path)
            except (ConsensusError, OSError, TypeError) as error:
                self._copy_error = without_program_messages(error)
                self._publish()
                await asyncio.sleep(RETRY_S)
            else:
                log.warning("this member has saved a copy of its state", path=str(path))
                self._copies = [*{*self._existing_copies(), path}]
                # A member with another program has copied a stored state, which may be older than
                # the spare copy. So it keeps both.
                is_current = self._gate.is_current
                if self._spare_copy is not None and is_current:
                    self._files.submit(self._spare_copy.unlink)
                self._spare_copy = path if self._record.needs_copy and is_current else None
                self._second_copy_index = split_index if index < split_index else 0
                self._store(self._record._replace(needs_copy=self._needs_second_copy()))

    def _needs_second_copy(self) -> bool:
        applier = self._parts.applier
        has_caught_up = 0 < self._second_copy_index <= applier.applied.index
        return has_caught_up and self._spare_copy is not None and not applier.is_restoring

    async def _rebuild(self) -> None:
        with contextlib.suppress(ConsensusError):  # the next exchange tries again
            await self._engine.request_state(self._record.stopped_index)
