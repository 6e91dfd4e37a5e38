"""The state machine that a node applies: the user's machines, plus the framework's own state.

A *service* is a feature of the framework, such as deduplication, timers or events. It can have its
own commands in the log, and replicated state, which is stored as a *section* of the snapshot.

Committed entries arrive in *batches*. A batch is cut into *parts*, between which the member may
hash its state for comparison with other members. A part is grouped into *runs*, each of which has
commands for one machine. The *gate* (``ProgramGate``) sees the entries first. It applies the steps
of a switch to a new program, and drops the commands that must not run because of a switch.
A *header* is a prefix of a logged command. It identifies the label of the program that proposed the
command, or a Raftyard release to activate, and is removed before a machine sees the command.

Long operations are generators (``Steps``), which yield so that the event loop can keep running.
"""

from __future__ import annotations

import asyncio
import bisect
import sys
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from operator import itemgetter
from time import monotonic
from typing import TYPE_CHECKING, Any, Final

from consensus.codec import SCALARS
from consensus.codec.corrections import reading_snapshot, snapshot_reading_steps
from consensus.deployment.versions.activation import OLDEST_FOR_COMMANDS
from consensus.errors import ConsensusError
from consensus.machines.adapter import Adapter
from consensus.machines.outcomes.errors import UncertainFailure
from consensus.machines.outcomes.large import LARGE_BYTES, has_many_objects, thread_steps
from consensus.machines.outcomes.results import load_result, refusal_result
from consensus.machines.storage import ReplaceState
from consensus.machines.timers.pending import CHANGE
from consensus.member.runs import PLAIN_CODEC, Run, RunBuilder
from consensus.runtime.behaviours import COMPLETED_MODELS, NUMBERS_JUMP_AT_RESTORE
from consensus.runtime.concurrency.steps import shortage_steps
from consensus.runtime.restores import Restore
from consensus.runtime.system.shortage import is_shortage
from consensus.services.checks.capture import StateCapture
from consensus.services.checks.kept_log import KeptLog
from consensus.services.deduplication import headers
from consensus.services.events.consumers import CONSUMERS
from consensus.services.events.history import EventHistory
from consensus.services.failures.votes import NO_EFFECT, UNKNOWN_EFFECT, effect_of
from consensus.services.service import Service, ServiceState
from consensus.services.time.schedule import TIME
from consensus.statemachine import (
    SLICE_S,
    StateMachine,
    StateSnapshot,
    Step,
    Steps,
    apply_in_slices,
    failed_entry,
    run_steps,
)
from consensus.types import Entry, Position

if TYPE_CHECKING:
    from consensus.member.member import GroupMember

PART_ENTRIES: Final = 1000
"""A longer batch is applied in parts, because routing it would take too long for one step."""

_index_of: Final = itemgetter(1)
_clock_of: Final = itemgetter(2)
_command_of: Final = itemgetter(3)


def _load_legacy() -> Steps[None]:
    """Import the code for old commands, and wait if that needs a free file descriptor."""
    while True:
        try:
            import consensus.legacy.commands  # noqa: F401
        except OSError as error:
            if not is_shortage(error):
                raise
            yield from shortage_steps()
        else:
            return


class GroupMachine(StateMachine):
    """All replicated state of a member whose machines are in memory.

    The ``services`` receive their own commands and snapshot sections. Four of them are also
    involved in the user's commands, and are called directly for speed: deduplication recognizes
    retries, the schedule turns a timer's entry into its command, the monitor says when a hash is
    due, and the resolver runs the failure vote for a command whose error may be specific to this
    host.
    """

    part_entries = PART_ENTRIES
    lost_state = 0, ""
    """The highest index that a state on disk may have had when it was lost, and the reason."""

    def __init__(self, group: GroupMember, services: Sequence[Service]) -> None:
        self._group = group
        router = group.router
        self._router = router
        self._services = services
        self._by_commands = {service.commands: service for service in services if service.commands}
        self._with_state = [service for service in services if service.section]
        self._activation = group.activation
        self._gate = group.gate
        self._monitor = group.monitor
        self._resolver = group.failures.resolver
        self._hasher = group.monitor.hasher
        self._replay = group.monitor.replay
        self.kept_log = KeptLog(
            lambda: group.attachment.needs_log(self.applied_index), group.monitor.log_replaced
        )
        self._runs = RunBuilder(router, group.call_service, self._by_commands)
        self._calls = group.call_service
        self.time = group.time
        self.schedule = group.schedule_service.state
        self.due_changed = asyncio.Event()
        """Set when the time of the next timer or expiry may have changed."""
        self._expiring = sorted(
            name for name, adapter in router.adapters.items() if adapter.has_expiries
        )
        self.applied_index = 0
        self.capture = StateCapture(group.parts, lambda: (self.applied_index, self.snapshot()))
        self._applied_ms = 0
        self._begun_index = 0
        """The last index of the batch or snapshot that the member has begun to apply."""
        self._first_hashed_index = 1
        """The state is not hashed before this index. A skipped command raises it."""
        self.changed_at: dict[str, int] = {}
        """The applied index after the last change of each machine."""
        self.changes: defaultdict[str, asyncio.Event] = defaultdict(asyncio.Event)
        """An event for each machine whose next change somebody waits for."""
        self.emissions: defaultdict[str, asyncio.Event] = defaultdict(asyncio.Event)
        """Like ``changes``, but only set if the machine has emitted events or was replaced."""
        self._emitters: set[str] = set()
        """The machines that have emitted events since ``applied_index`` last advanced. Subscribers
        are woken after it advances, so that their positions are not ahead of the member's."""
        self.restored_index = 0
        self.was_used = False
        """Whether there was a command or query since the last hash."""

    @property
    def events(self) -> EventHistory:
        """The stored events. Do not keep this object, because loading a snapshot replaces it."""
        return self._group.event_service.state

    def prepare_command(self, command: bytes) -> bytes:
        header, command = headers.split(command)
        return header + self._router.prepare_command(command)

    def query(self, request: Any) -> Any:
        adapter, request = self.route_query(request)
        return adapter.query(request)

    def route_query(self, request: Any) -> tuple[Adapter, Any]:
        """Return the machine that answers a request, and its part of the request."""
        self.was_used = True
        name, request = self._router.route_request(request)
        return self._router.adapters[name], request

    def visible_index(self) -> int:
        """Return the highest index whose effect a query may have seen, even during a batch."""
        return max(self.applied_index, self._begun_index)

    def apply(self, entry: Entry) -> Any:
        return run_steps(self.apply_steps([entry]))[0]

    def apply_steps(self, entries: Sequence[Entry]) -> Steps[list[Any]]:
        _, index, clock_ms, _ = entries[-1]
        self._begun_index = index
        self.kept_log.add(entries)
        is_due = (
            clock_ms >= min(self._hasher.due_ms, self.capture.due_ms) or index >= self._replay.index
        )
        if is_due or len(entries) > self.part_entries or self._needs_gate(entries):
            return self._apply_parts(entries)
        return self._apply_part(entries)

    def _needs_gate(self, entries: Sequence[Entry]) -> bool:
        """Return whether the entries must go through the gate before the machines apply them.

        False means that none is a step of a switch, has a header, may have to be dropped, or
        follows the rules of an old log.
        """
        return self._gate.needs_take(entries) or self.time.release < OLDEST_FOR_COMMANDS

    def _apply_parts(self, entries: Sequence[Entry]) -> Steps[list[Any]]:
        """Apply a batch in parts, with the work that is due between them; return all results.

        Members receive the same log in different batches. So whatever they compare must happen at a
        place that the entries determine, never at the end of a batch. A part ends:

        - before the first entry whose timestamp reaches the time at which all members hash their
          state, or take a snapshot to compare. Otherwise they would do so at different indexes, and
          could not detect a divergence;
        - after the last index that the member hashed before its restart, to verify the replay;
        - where an activation or a step of a switch changes the rules for the following entries;
        - after ``part_entries`` entries, so that the event loop can send heartbeats.

        Each entry has exactly one result, even if it is dropped. So the number of results is the
        position of the next entry, and each iteration must add one, or the loop would never end.
        """
        results: list[Any] = []
        while part := entries[len(results) : len(results) + self.part_entries]:
            if results:
                yield None
            before = bisect.bisect_left(part, self._hasher.due_ms, key=_clock_of)
            if not before:
                yield from self.begin_hashing()
            part = part[:before] or part
            before = bisect.bisect_left(part, self.capture.due_ms, key=_clock_of)
            if not before:
                yield from self.capture.steps()
            part = part[:before] or part
            before = bisect.bisect_right(part, self._replay.index, key=_index_of)
            part = part[:before] or part
            taken = part
            if self._needs_gate(part):
                activated = yield from self._activate(part)
                taken = self._gate.take(activated)
                if taken and self.time.release < OLDEST_FOR_COMMANDS:
                    yield from _load_legacy()
            if taken:
                results += yield from self._apply_part(taken)
            else:
                results.append(self._apply_to_gate(part[0]))
            yield from self._check_replay()
        return results

    def _activate(self, entries: Sequence[Entry]) -> Steps[list[Entry]]:
        """Activate the Raftyard release that the first entry's header names, if it is newer.

        Converts the machines' states if that release requires it. Returns the entries to apply
        under it, with their activation headers removed. If the fifth entry activates a still newer
        release, for example, those are the first four.
        """
        previous = self.time.release
        part = self._activation.begin(entries)
        if previous < COMPLETED_MODELS.since <= self.time.release:
            for adapter in self._router.with_methods.values():
                yield from adapter.state.complete_models()
        return part

    def _apply_to_gate(self, entry: Entry) -> Any:
        """Apply an entry that no machine sees: a step of a switch, or a dropped command."""
        self._applied_runs([], entry)
        was_migrating = self._gate.state.value.is_migrating
        result = self._gate.apply(entry)
        if was_migrating and not self._gate.state.value.is_migrating:  # the step Finish
            self.schedule.retry_after_switch()
            self.due_changed.set()
        return result

    def pass_vote(self, vote: Entry) -> Steps[None]:
        """Advance ``applied_index`` to an entry of a failure vote, which no machine applies.

        A member that restores a snapshot taken at that entry has this index too. The two must
        agree, because members compare hashes and the positions of events by ``applied_index``.
        """
        self._applied_runs([], vote)
        return self._check_replay()

    def _check_replay(self) -> Steps[None]:
        """Check that replaying the log has reproduced the state from before the restart.

        This does nothing until the member reaches the last index that it hashed before the restart.
        There it hashes the state again, and compares the hashes.
        """
        if self.applied_index == self._replay.index:
            applied_ms = self._applied_ms
            hashes = yield from self._hasher.memory_steps()
            self._replay.compare(applied_ms, hashes)
        elif self.applied_index > self._replay.index:
            self._replay.cancel()

    def begin_hashing(self) -> Steps[None]:
        """Begin to hash the current state; skip this hash if the state cannot have changed."""
        if self._hasher.is_busy:  # ``was_used`` stays set for the next hash
            return
        if (
            self.applied_index >= self._first_hashed_index
            and (self.was_used or self._hasher.is_hurried)
            and self.is_consistent()
        ):
            self.was_used = False
            self.schedule.freeze(self.applied_index)
            yield from self._hasher.begin_steps(self.applied_index, self._applied_ms)
        else:
            self._hasher.schedule()

    def stored_position(self) -> Position:
        """Return the last command that any machine has on disk, if that is after ``position``."""
        return Position()

    def is_consistent(self) -> bool:
        """Return whether all machines have the state that the group had at ``applied_index``."""
        return self._gate.is_current

    def _apply_part(self, entries: Sequence[Entry]) -> Steps[list[Any]]:
        """Apply consecutive entries that the gate has let through; return their results in order.

        1. The commands are grouped into runs. Retries of earlier calls are set aside.
        2. Each run is applied, and its results go into the deduplication records. An on-disk
           machine applies its run in one transaction, possibly ahead of earlier commands for other
           machines. Results are therefore placed by index.
        3. A command that needs a failure vote interrupts its run. The vote, and the rest of that
           run, wait until all earlier commands of the part are applied. Otherwise members with
           different batches could wait for votes on different commands.
        4. Each retry gets the result of its original call. This comes last, because the original
           may be in this part.

        ``applied_index`` advances only at the end. Until then the deduplication records have calls
        without results, so a snapshot taken while this generator yields would be inconsistent.
        """
        first = entries[0].index
        records = self._calls.state
        results: list[Any] = [None] * len(entries)
        is_large = max(map(len, map(_command_of, entries))) > LARGE_BYTES
        if is_large:  # a call with a key is parsed for its checksum
            runs, repetitions = yield from thread_steps(self._runs.divide, entries)
        else:
            runs, repetitions = self._runs.divide(entries)
        deadline_s = monotonic() + SLICE_S
        pending = runs[::-1]
        failures: dict[int, UncertainFailure] = {}
        while pending:
            if len(runs) > 1 and monotonic() > deadline_s:
                yield None
                deadline_s = monotonic() + SLICE_S
            name, run = pending.pop()
            if name == TIME and (timer := self.schedule.take(run[0])):
                name, run = timer
                runs.append(timer)
            if run[0].index in failures or run[0].index in self._resolver.marked:
                outcome = yield from self._settle(name, run[0], failures.get(run[0].index))
                outcomes = [outcome]
            else:
                try:
                    outcomes = yield from self._apply_run(name, run)
                except UncertainFailure as failure:
                    outcomes = self._results_before(failure, name)
                    failures[run[len(outcomes)].index] = failure
            if len(outcomes) < len(run) and (failures or run[0].index in self._resolver.marked):
                # All members must pause at the same command, so earlier commands go first.
                pending.append((name, run[len(outcomes) :]))
                pending.sort(key=lambda named_run: -named_run[1][0].index)
                run = run[: len(outcomes)]
            indexes = [entry[1] for entry in run]
            for index, result in zip(indexes, outcomes, strict=True):
                results[index - first] = result
            self.schedule.note_results(indexes, outcomes)
            codec = self._runs.codecs.get(name, PLAIN_CODEC)
            if not SCALARS.issuperset(map(type, outcomes)) and any(map(has_many_objects, outcomes)):
                yield from thread_steps(records.keep_results, indexes, outcomes, codec)
            else:
                records.keep_results(indexes, outcomes, codec)
        for index, name, command, original in repetitions:
            if type(original) is int:
                if is_large:
                    decoder = yield from thread_steps(self._runs.decoder, name, command)
                else:
                    decoder = self._runs.decoder(name, command)
                original = load_result(records.result(original), decoder)
            elif isinstance(original, ConsensusError):
                if not self._group.is_replay:
                    self._group.parts.proposals.void(index, original)
                original = refusal_result(str(original))
            results[index - first] = original
        self._applied_runs(runs, entries[-1])
        return results

    def _applied_runs(self, runs: Iterable[Run], last: Entry) -> None:
        """Record that all entries up to ``last`` are applied.

        For each machine with one of the ``runs``, this stores the index of ``last`` as its latest
        change, and wakes the tasks that wait for that machine's state to change. If the machine has
        values that expire, it also wakes the task that waits for the next expiry. Finally, it
        reports commands that are being replayed with different code than before the restart.
        """
        _, self.applied_index, self._applied_ms, _ = last
        self.was_used = True
        while self._emitters:
            if emitted := self.emissions.pop(self._emitters.pop(), None):
                emitted.set()
        for name, run in runs:
            self.changed_at[name] = last.index
            if name in self.changes:
                self.changes.pop(name).set()
            if name in self._expiring:
                self.due_changed.set()
            if self._monitor.changed_commands:
                self._monitor.check_replay(name, run)

    def _apply_run(self, name: str, entries: Sequence[Entry]) -> Steps[list[Any]]:
        if name in self._by_commands:
            return apply_in_slices(self._by_commands[name].apply, entries)
        return self._router.apply_steps(name, entries)

    def publish(self, name: str, index: int, texts: Sequence[str]) -> None:
        """Store the serialized events and timer changes that the command at ``index`` emitted."""
        if changes := [text for text in texts if text.startswith(CHANGE)]:
            self.schedule.apply_changes(name, index, changes)
            self.due_changed.set()
        if events := [text for text in texts if not text.startswith(CHANGE)]:
            self.events.add(name, index, events, self.time.group_id)
            self._emitters.add(name)

    def note_restore(self, index: int, time_ms: int, saved_index: int) -> None:
        """Let tokens and event positions jump, at the ``resume`` that begins a restored group.

        If the group has a label, the step that adopts it precedes that entry. The old group has
        used the index of that step too, so it does not count as kept. Only the commands up to
        ``saved_index``, and those that an earlier restore has kept, were certainly committed.
        """
        if NUMBERS_JUMP_AT_RESTORE.applies_in(self.time.release):
            has_adopted = self._gate.state.value.step_index == index - 1
            kept, earlier = index - 1 - has_adopted, self.time.restores
            certain = max([min(saved_index, kept), *(each.last_index for each in earlier)])
            self.time.restores += (Restore(certain, time_ms, kept),)
            self.events.move_behind_gap()

    def postpone(self, by_ms: int) -> None:
        """Delay timers and expiries by ``by_ms``, because ``Entry.clock_ms`` has jumped."""
        for service in self._services:
            service.postpone(by_ms)
        for name in self._expiring:
            self._router.adapters[name].postpone(by_ms)

    def depends_on_clock(self) -> bool:
        """Return whether anything is pending that a jump of the clock would have to postpone."""
        if any(service.depends_on_clock() for service in self._services):
            return True
        return any(self._router.adapters[name].next_due_ms() is not None for name in self._expiring)

    def _results_before(self, failure: UncertainFailure, name: str) -> list[Any]:
        """Return the results that an interrupted run of the machine ``name`` has produced so far.

        If the third command raised ``MemoryError``, for example, ``failure`` wraps that error and
        carries the first two results. The third then needs a failure vote. If ``failure`` does not
        identify the command, or the machine has its own code for applying batches, it is raised
        again, which halts the member.
        """
        failed = failed_entry(failure)
        if failed is None or self._router.adapters[name].own.apply_steps:
            raise failure
        self._resolver.note_failure(failed.entry.index)
        return failed.results

    def _settle(self, name: str, entry: Entry, failure: UncertainFailure | None) -> Steps[Any]:
        """Return the result of a command for the machine ``name`` that needs a failure vote.

        The member may pause here until the others have voted. ``failure`` is the error that the
        command has just raised on this member. It is None if the command has not run yet, but is
        already known to need a vote, for example because it failed on another member.
        """
        effect_steps = partial(self._effect_steps, name)
        is_stored = self._has_stored(name, entry.index)
        applied: list[Any] = []

        def apply(entries: Sequence[Entry]) -> Steps[list[Any]]:
            applied[:] = yield from self._apply_run(name, entries)
            return applied

        settle = partial(self._resolver.settle, adapter=self._router.adapters.get(name), name=name)
        result = yield from settle(entry, failure, apply, effect_steps, is_stored=is_stored)
        if not (applied and applied[0] is result):
            is_skipped = self._resolver.is_skipped(entry.index)
            self.schedule.command_failed(entry.index, is_skipped=is_skipped)
            if is_skipped:
                # Up to the vote, the hashes of the last run and of others may include the command.
                self._replay.cancel()
                self._first_hashed_index = self._group.parts.applier.delivered_index
        self._router.used.update(self._router.adapters.keys() & {name})  # also if it has not run
        return result

    def _has_stored(self, name: str, index: int) -> bool:
        """Return whether the machine ``name`` started with the command at ``index`` applied.

        An on-disk machine may have stored commands up to 120, while the member replays its log from
        a checkpoint at 100. The subclass for such machines overrides this method.
        """
        return False

    def _effect_steps(self, name: str) -> Steps[str]:
        """Return a digest of the state in which a failed command has left the machine ``name``.

        Members compare digests in the failure vote, because the command may have changed the state
        before it failed.
        """
        if name == TIME:
            return NO_EFFECT
        hashes_by_machine = yield from self._hasher.memory_steps([name])
        hashes = hashes_by_machine.get(name)
        if hashes is None:
            return UNKNOWN_EFFECT
        return effect_of(hashes, self.schedule.effect(name))

    def snapshot(self) -> StateSnapshot:
        self._gate.check_savable()
        if any(service.state for service in self._with_state):
            return self._snapshot_without(())
        return self._router.snapshot()

    def _snapshot_without(self, omitted: Collection[str]) -> StateSnapshot:
        sections = {
            service.section: service.state.snapshot()
            for service in self._with_state
            if service.state or not service.omits_empty_section
        }
        return self._router.snapshot(sections, omitted)

    def restore(self, data: bytes) -> None:
        run_steps(self.restore_steps([data], Position()))

    def restore_steps(self, chunks: Iterable[bytes], position: Position) -> Iterator[Step]:
        self._begun_index = position.index
        read = partial(self._read_steps, position)
        replace = yield from self._group.handover.read_steps(chunks, position.index, read)
        replace()

    def _read_steps(
        self, position: Position, chunks: Iterable[bytes], loaded: Mapping[str, ServiceState]
    ) -> Steps[ReplaceState]:
        """Decode a snapshot, and return a function that installs all of its states together.

        ``chunks`` are the snapshot's bytes, and ``position`` is the last entry that it includes.
        ``loaded`` has the sections that the compatibility check has already decoded from this
        snapshot, which are not read again.
        """
        states: dict[Service, Any] = {
            each: loaded.get(each.section, each.new_state()) for each in self._with_state
        }
        readers = {
            service.section: state.load_steps
            for service, state in states.items()
            if service.section not in loaded
        }
        stored_time = states[self._activation].time
        steps = self._router.prepare_restore(chunks, position, readers)
        replace_machines = yield from snapshot_reading_steps(stored_time, steps)
        if position.index and stored_time.release < OLDEST_FOR_COMMANDS:
            yield from _load_legacy()  # for the dry run of a migration, which precedes any command

        def replace() -> None:
            # A machine loads its state by the rules of the snapshot's release.
            self._activation.replace_state(states.pop(self._activation))
            with reading_snapshot(stored_time):
                replace_machines()
            states[self._gate] = states.pop(self._gate)  # its listeners see all other states
            for service, state in states.items():
                service.replace_state(state)
            self.continue_at(position)

        return replace

    def discard(self) -> None:
        for adapter in self._router.adapters.values():
            adapter.discard()
        self._router.used = set()
        self._replay.cancel()
        for service in self._with_state:
            service.replace_state(service.new_state())
        self.continue_at(Position())

    def continue_at(self, position: Position) -> None:
        """Reset the indexes and notify the services, after the whole state has been replaced."""
        self._begun_index = self.restored_index = position.index
        last = Entry(position.term, position.index, position.clock_ms, b"")
        self._emitters.update(self._router.adapters)
        self._applied_runs([(name, []) for name in (*self._router.adapters, CONSUMERS)], last)
        self.due_changed.set()
        for service in self._services:
            service.state_replaced()

    def close(self) -> None:
        self._hasher.close()
        self._router.close()


class PlainGroupMachine(GroupMachine):
    """The state of a member with a plain ``StateMachine``, which receives commands unchanged.

    Its log has no headers, and its snapshots have no deduplication records or events. An on-disk
    machine stores its own position in the log.
    """

    part_entries = sys.maxsize

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._adapter: Adapter = self._router.adapters[self._router.unnamed]

    def _needs_gate(self, entries: Sequence[Entry]) -> bool:
        return False

    def position(self) -> Position:
        return self._adapter.position()

    def prepare_command(self, command: bytes) -> bytes:
        return self._adapter.prepare_command(command)

    def route_query(self, request: Any) -> tuple[Adapter, Any]:
        self.was_used = True
        return self._adapter, request

    def _apply_part(self, entries: Sequence[Entry]) -> Steps[list[Any]]:
        name = self._router.unnamed
        if entries[0].index in self._resolver.marked:  # the applier passes it alone
            result = yield from self._settle(name, entries[0], None)
            results = [result]
        else:
            try:
                results = yield from self._adapter.apply_steps(entries)
            except UncertainFailure as failure:  # of a method machine inside this one
                results = self._results_before(failure, name)
                result = yield from self._settle(name, entries[len(results)], failure)
                results.append(result)
                if rest := entries[len(results) :]:
                    results += yield from self._apply_part(rest)
        self._applied_runs([(name, [])], entries[-1])
        return results

    def snapshot(self) -> StateSnapshot:
        return self._adapter.snapshot()

    def restore_steps(self, chunks: Iterable[bytes], position: Position) -> Iterator[Step]:
        self._begun_index = position.index
        yield from self._adapter.restore_steps(chunks, position)
        self.continue_at(position)
