"""The group of a running history, with what the test knows about each member."""

from __future__ import annotations

import contextlib
import os
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, Self

import attrs

from consensus.errors import ConsensusError, MemberWasRemoved, Removed
from consensus.hosting.replica import Replica
from consensus.machines.adapter import adapter_of
from consensus.machines.method_adapter import MethodAdapter
from consensus.problems import Code, Problem
from consensus.runtime.system.files import memory_directory
from consensus.runtime.system.host import load_per_core
from consensus.services.failures.notes import Note, Notes
from consensus.statemachine import StateMachine
from consensus.testing import disks
from consensus.testing.group import Machines, ReplicaGroup
from consensus.testing.lifecycle.callers import CALLERS, CallTarget
from consensus.testing.lifecycle.classes import forget_classes, remember_classes
from consensus.testing.lifecycle.history import Setup, Violation
from consensus.testing.lifecycle.model import Model
from consensus.testing.lifecycle.records import Moment, Records
from consensus.testing.lifecycle.subject import OBSERVERS, Release, Subject, create_observed
from consensus.testing.lifecycle.timeline import SharedClock, Timeline
from consensus.testing.lifecycle.timers import last_switch_index, running_timer
from consensus.types import Consistency, Entry

OPTIONS: Final = {"election_timeout_ms": 250, "heartbeat_interval_ms": 50, "checking": False}
TIMEOUT_S: Final = 1.0
"""The timeout of calls and operations during faults. Any outcome is correct then."""
RETRY_S: Final = 0.02
LOAD_PER_CORE_MAX: Final = 3.0
"""The load up to which the timeouts of ``OPTIONS`` suffice."""
SLOWDOWN_MAX: Final = 6
ABSTENTION_S: Final = 3.0
TOLERATED_DELAY: Final = 0.04
"""A group must recover while a link has this delay, as a share of the election timeout."""


class Skip(Exception):
    """An operation is not possible in the current state of the group."""


@attrs.define
class MemberState:
    """What the test has done with a member."""

    name: str
    earlier: bool
    """Whether it runs the earlier releases."""
    joined_late: bool = False
    """Whether the group had applied commands before this member's first start."""
    is_voter: bool = True
    """False until the test has seen the end of its join."""
    removals: int = 0
    """Removals that are running, or whose outcome is unknown."""
    refusal: str = ""
    """Why the last removal was refused."""
    is_removed: bool = False
    has_lost_disk: bool = False
    was_rebuilt: bool = False
    may_halt: bool = False
    """Whether its host has had an error at which a member halts. The test then starts it again."""
    machines: dict[str, StateMachine] = attrs.Factory(dict)

    @property
    def is_leaving(self) -> bool:
        return bool(self.removals or self.is_removed or self.has_lost_disk)


class Extension:
    """What an operation leaves in ``Run.extensions``, to take part in the later steps."""

    def options_of(self, name: str) -> dict[str, Any]:
        """Return further arguments for the ``Replica`` of a member that is about to start."""
        return {}

    def intervene(self) -> None:
        """Do what an operator would. It is called repeatedly while the test waits for the group."""

    def before_join(self) -> None:
        """End the faults that could halt the member which a new member is about to ask."""

    def end(self) -> None:
        """End the faults, because the invariants are about to be checked."""

    def conclude(self) -> None:
        """Prepare for the invariants. All members are ready."""


@attrs.define
class _Observer:
    run: Run
    name: str
    machine: StateMachine
    records: Records
    has_applied: bool = False

    def cost_s(self) -> float:
        return self.run.command_cost_s

    def applying(self, entries: Sequence[Entry]) -> None:
        self.has_applied = True
        if isinstance(adapter := adapter_of(self.machine), MethodAdapter):
            self.records.add_release(adapter.time.release, entries)
            indexes = [entry.index for entry in entries]
            self.records.restores.update(dict.fromkeys(indexes, adapter.time.restores))
            self.records.switch_indexes.update(dict.fromkeys(indexes, last_switch_index(adapter)))
            if timer := running_timer(adapter, entries[0].index):
                self.records.timer_runs[entries[0].index] = timer
        self.records.add_class(type(self.machine), entries)
        self.records.add_entries(self.name, entries)
        self.run.before_applying(self.machine, entries)

    def discarding(self) -> None:
        for member in list(self.run.members.values()):
            is_own = member.machines.get(self.name) is self.machine
            if is_own and self.has_applied and not (member.was_rebuilt or member.is_leaving):
                details = f"{member.name} has discarded the state of {self.name}"
                self.records.violations.append(Violation(3, "discarded state", details))


class Run:
    """The state of one history. Only the thread that runs the steps starts and stops members.

    Args:
        patience_s: how long the group may take for what it must achieve without faults.
        options: further arguments of each ``Replica``.
    """

    def __init__(
        self, subjects: Sequence[Subject], setup: Setup, patience_s: float, options: dict[str, Any]
    ) -> None:
        self.subjects = {subject.name: subject for subject in subjects}
        self.has_plain_machine = any(subject.is_plain for subject in subjects)
        self.has_new_version = any(subject.has_new_version for subject in subjects)
        self.setup = setup
        self.patience_s = patience_s
        self.records = Records()
        self.members: dict[str, MemberState] = {}
        self.absent: list[str] = []
        """The learners that were added, or may have been, and have never started."""
        self.readers: list[threading.Thread] = []
        """The threads that end soon after ``close_streams``."""
        self.extensions: dict[str, Extension] = {}
        self.earlier = setup.earlier
        """Whether new members get the earlier releases."""
        self.may_roll_back = setup.earlier
        self.is_changing = False
        """Whether a join, removal or rebuild may not have ended."""
        self.faults: dict[str, str] = {}
        """The operation that has caused each lasting fault, by member; "" is the network."""
        self.delays: dict[str, float] = {}
        """The arguments of ``delay``."""
        self.silent: set[tuple[str, str]] = set()
        """The senders and receivers of the lasting ``silence``."""
        self.command_cost_s = 0.0
        """The time for which each command sleeps on the members, so that callers overload them."""
        self.overlapping: set[str] = set()
        """The operations during which the current step takes effect."""
        self.has_ended = False
        self.counts: Counter[str] = Counter()
        self._options = {**OPTIONS, **_raft_timing(options), **options}
        self.election_s: float = self._options["election_timeout_ms"] / 1000
        self._options["clock"] = options.get("clock") or SharedClock()
        self.timeline = Timeline(self._options["clock"])
        self._threads: list[threading.Thread] = []
        self._observers: list[_Observer] = []
        self._removed: list[str] = []
        self._used_names = setup.founders

    def __enter__(self) -> Self:
        setup = self.setup
        if setup.snapshot_entries is not None:
            self._options["snapshot_entries"] = setup.snapshot_entries
        if setup.secret:
            self._options["secret"] = "the secret of a generated history"
        with contextlib.ExitStack() as cleanup:
            parent = None if "TMPDIR" in os.environ else memory_directory()
            temporary = tempfile.TemporaryDirectory(prefix="raftyard-", dir=parent)
            self.directory = Path(cleanup.enter_context(temporary))
            cleanup.callback(forget_classes)
            cleanup.callback(self._end)
            self.group = ReplicaGroup(
                *self._machines(None),
                size=setup.founders,
                ports=True,
                power_loss=disks.IS_SUPPORTED,
                parent=self.directory,
                timeout_s=TIMEOUT_S,
                **self._options,
            )
            self.group._options_of = self._options_of
            cleanup.enter_context(self.group)
            cleanup.callback(self._stop)
            self._adopt_founders()
            for _ in range(setup.size - setup.founders):
                self.join(self.group.names[0])
                self.settle()
            self._cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._cleanup.close()

    def _stop(self) -> None:
        self.timeline.stand_still()
        self.close_streams()
        self.group.stop(crash=True)
        self.group.problems()  # an invariant has checked them

    def _end(self) -> None:
        self.has_ended = True
        for thread in self._threads:
            thread.join(self.patience_s)
        for observer in self._observers:
            del OBSERVERS[id(observer.machine)]

    def close_streams(self) -> None:
        self.records.is_closed.set()
        while self.records.subscriptions:
            self.records.subscriptions.pop().stream.close()
        while self.readers:
            self.readers.pop().join(self.patience_s)

    # -- members -------------------------------------------------------------------------------

    def release_of(self, subject: Subject, member: MemberState | None) -> Release:
        """Return the release with which a member starts; None stands for the founders."""
        return subject.release(member.earlier if member else self.earlier)

    def new_model(self, subject: Subject) -> Model:
        """Return the model of a machine, in the state with which the history has begun."""
        model = Model(subject, self.setup.earlier, self.directory)
        model.queues = dict.fromkeys(self._options.get("skip_calls", ()))
        return model

    def _machines(self, member: MemberState | None) -> Machines:
        def new_machine(subject: Subject) -> StateMachine:
            machine = create_observed(self.release_of(subject, member))
            remember_classes(machine)
            records = Records() if member and member.has_lost_disk else self.records
            self._observers.append(_Observer(self, subject.name, machine, records))
            OBSERVERS[id(machine)] = self._observers[-1]
            if member:
                member.machines[subject.name] = machine
            return machine

        factories = {name: partial(new_machine, each) for name, each in self.subjects.items()}
        return tuple(factories.values()) if len(factories) == 1 else (factories,)

    def _options_of(self, name: str) -> dict[str, Any]:
        options: dict[str, Any] = {}
        for extension in list(self.extensions.values()):
            options |= extension.options_of(name)
        return options

    def _adopt_founders(self) -> None:
        """Create the members of a new group, which has started them in reverse order."""
        self.members = {name: MemberState(name, self.earlier) for name in self.group.names}
        observers = reversed(self._observers)
        for member in self.members.values():
            for _, observer in zip(self.subjects, observers, strict=False):
                member.machines[observer.name] = observer.machine

    def member(self, place: int | str) -> MemberState:
        """Return the member at a place among those that have their disks, or the "leader"."""
        members = [each for each in self.members.values() if not each.has_lost_disk]
        if isinstance(place, int):
            return members[place % len(members)]
        for member in members:
            if self.group.is_live(member.name):
                status = self.group.replicas[member.name].status().engine
                if status.leader == member.name and status.has_quorum:
                    return member
        raise Skip

    def replica(self, member: MemberState) -> Replica:
        """Return the replica of a member; skip the operation if the member does not run."""
        if not self.group.is_live(member.name):
            raise Skip
        return self.group.replicas[member.name]

    def start(self, member: MemberState) -> None:
        """Start a member, without waiting for its group."""
        self.faults.pop(member.name, None)
        try:
            self.group.start(member.name, machines=self._machines(member), wait=False)
        except ConsensusError as error:
            if not (member.has_lost_disk or (member.is_leaving and isinstance(error, Removed))):
                raise Violation(6, "failed start", f"{member.name}: {error}") from None

    def new_name(self) -> str:
        self._used_names += 1
        return f"m{self._used_names}"

    def start_absent(self) -> None:
        """Start the absent members, if another member can tell them about the group."""
        for known in list(self.members.values()):
            if not self.group.is_live(known.name):
                continue
            is_paused = self.group.replicas[known.name].status().paused_index
            has_state = is_paused or (known.is_voter and not known.was_rebuilt)
            if (has_state and not known.is_leaving) or not self.is_changing:
                while self.absent:
                    self.join(known.name, self.absent.pop())

    def join(self, through: str, name: str = "") -> MemberState:
        """Start a new member, which knows the address of another."""
        name = name or self.new_name()
        for extension in self.extensions.values():
            extension.before_join()
        self.check_members()
        member = MemberState(name, self.earlier, bool(self.records.last_index), is_voter=False)
        self.members[name], self.is_changing = member, True
        try:
            self.group.join(name, through=through, machines=self._machines(member), wait=False)
        except ConsensusError as error:
            raise Violation(4, "failed join", f"{name}: {error}") from None
        return member

    def restore(self, path: Path, index: int, size: int) -> None:
        """Replace the group with a new one."""
        self.close_streams()
        self.group.stop(crash=True)
        self.count_outcomes()
        self.timeline.advance(1)  # a real restore takes time, and its numbers depend on that
        self.records, self._removed, self.absent = self.records.restored(index), [], []
        try:
            self.group.restore(path, size=size, machines=self._machines(None))
        except ConsensusError as error:
            raise Violation(6, "failed restore", str(error)) from None
        self._adopt_founders()

    def delay(self, name: str, share: float) -> None:
        """Delay the links of a member by a share of the election timeout."""
        self.group._network.delay(name, share * self.election_s)
        self.delays[name] = share

    def silence(self, directions: set[tuple[str, str]]) -> None:
        """Hold back the data from these senders to these receivers, and no other data."""
        self.silent = directions
        self.group._network.silence(directions)

    def withhold(self, receiver: str) -> None:
        """Also hold back all data to a member, until ``end_withholding``."""
        self.group._network.silence(self.silent | {(name, receiver) for name in self.members})

    def end_withholding(self) -> None:
        self.silence(self.silent)

    def heal(self) -> None:
        """End the partition and the silence."""
        self.faults.pop("", None)
        self.silence(set())
        self.group.heal(wait=False)

    def majority(self) -> list[str]:
        """Return the members that can probably answer a call now."""
        counts = Counter(name for direction in self.silent for name in direction)
        return [name for name in self.group.majority() if counts[name] < 2]

    def count_outcomes(self) -> None:
        commands = [call for call in self.records.calls if call.is_command]
        self.counts.update(f"outcome {call.outcome.value}" for call in commands)
        for call in commands:
            # In JSON an exception looks like a result. Those answers have no ``exact``.
            has_succeeded = any(answer.exact and not answer.is_error for answer in call.answers)
            self.counts[f"success {call.machine}.{call.method}"] += has_succeeded
        self.counts["outcome skipped by an operator"] += len(self.records.skipped)

    def forget_removed(self) -> None:
        """Stop the members whose removal has succeeded."""
        for member in [each for each in self.members.values() if each.is_removed]:
            self.group.forget(member.name)
            del self.members[member.name]
            self._removed.append(member.name)
            self.faults.pop(member.name, None)

    # -- time ----------------------------------------------------------------------------------

    def moment(self) -> Moment:
        return self.records.moment(self.group.clock.now())

    def begin(
        self, name: str, work: Callable[[], object], *, ends: bool = True
    ) -> threading.Thread:
        """Call ``work`` in a thread; ``settle`` waits for it if it ``ends``."""
        records = self.records

        def run() -> None:
            try:
                work()
            except Violation as violation:
                records.violations.append(violation)
            except Exception as error:
                details = f"{name} raised {type(error).__name__}: {error}"
                records.violations.append(Violation(2, "unexpected exception", details))
                records.violations[-1].__cause__ = error

        thread = threading.Thread(target=run, name=name, daemon=True)
        thread.start()
        if ends:
            self._threads.append(thread)
        return thread

    def in_progress(self) -> set[str]:
        """Return the operations that have not ended, or whose fault lasts."""
        self._threads = [thread for thread in self._threads if thread.is_alive()]
        streams = {"watch" if it.call.method else "subscribe" for it in self.records.subscriptions}
        lasting = {
            "add_absent": self.absent,
            "slow_link": any(self.delays.values()),
            "let_time_flow": self.timeline.is_flowing,
        }
        faults = {*self.faults.values(), *filter(lasting.get, lasting)}
        return {*(thread.name for thread in self._threads), *faults, *streams}

    def until(self, guarantee: int, kind: str, obstacle: Callable[[], object]) -> None:
        """Wait until ``obstacle`` returns nothing and raises no ``ConsensusError``."""
        ends_s = time.monotonic() + self.patience_s
        pause_s = RETRY_S / 4
        while True:
            self.check_members()
            self._resolve_pauses()
            for extension in self.extensions.values():
                extension.intervene()
            try:
                if not (reason := obstacle()):
                    return
            except ConsensusError as error:
                reason = f"{type(error).__name__}: {error}"
            if time.monotonic() > ends_s:
                raise Violation(guarantee, kind, f"after {self.patience_s:g} s: {reason}")
            time.sleep(pause_s := min(2 * pause_s, 10 * RETRY_S))

    def check_members(self) -> None:
        """Raise what other threads have found, or that a member has halted."""
        if self.records.violations:
            raise self.records.violations[0]
        for name, replica in list(self.group.replicas.items()):
            member = self.members[name]
            if self.group.is_live(name) or member.has_lost_disk or member.is_removed:
                continue
            status = replica.status()
            if status.removed and member.removals:
                continue
            if status.removed and member.refusal:
                raise Violation(4, "refused removal was made", f"{name}: {member.refusal}")
            # A member whose removal has an unknown outcome may still be a voter.
            self.check_halted(member)

    def check_halted(self, member: MemberState) -> None:
        """Start a halted member again if the test has caused its halt."""
        replica = self.group.replicas[member.name]
        # A plain machine is rebuilt when its program restarts.
        wants_restart = replica._started().runner.node.wants_restart
        rebuilds = self.has_plain_machine and member.was_rebuilt and wants_restart
        if not (rebuilds or member.may_halt):
            raise Violation(2, "halted member", f"{member.name}: {replica.status().halted}")
        self.group.stop(member.name)
        member.may_halt = False
        self.start(member)

    def may_differ(self) -> bool:
        """Return whether the test has given the members a reason to have different states."""
        return False

    def expected_problems(self) -> set[Code]:
        """Return the problems that may remain at the end of a history.

        The command of a timer may raise an exception, like any command with random arguments.
        """
        return {Code.TIMER_FAILING, *[Code.STATE_COPY_KEPT] * self.may_differ()}

    def before_applying(self, machine: StateMachine, entries: Sequence[Entry]) -> None:
        """Let a subclass halt a member at certain entries, by raising an exception."""

    def _resolve_pauses(self) -> None:
        """Start the absent members for a vote, and skip a command that the group cannot decide."""
        leaving = [name for name, member in self.members.items() if member.is_leaving]
        gone = [*leaving, *self._removed]
        rebuilt = [name for name, member in self.members.items() if member.was_rebuilt]
        replicas = dict(self.group.replicas)
        for name, replica in replicas.items():
            status = replica.status()
            if not (index := status.paused_index) or name in leaving:
                continue
            text = " ".join(status.problems)
            problems = {each.code: each for each in map(Problem.of, status.problems)}
            if Code.SKIPPED_COMMAND_APPLIED in problems and not self.records.skipped:
                raise Violation(9, "member blamed for a failed command", f"{name}: {text}")
            self.start_absent()
            if self.group.replicas != replicas:  # a join also restarts the halted members
                return
            pending = problems.get(Code.VOTE_PENDING)
            paused_s = time.monotonic() - self.records.paused_s.setdefault(index, time.monotonic())
            # A rebuilt member abstains only if it knows that it has not applied the command.
            mute = {*gone, *(rebuilt if paused_s > ABSTENTION_S else ())}
            if Code.VOTE_UNDECIDABLE in problems or (pending and mute & set(pending.subjects)):
                self.skip(replica, index)

    def skip(self, replica: Replica, index: int) -> None:
        """Ask a member to skip a command, and record whether that may replace an earlier skip."""

        def is_repeating() -> bool:
            return Notes.read(replica.directory).by_index.get(index, Note()).skips > 1

        self.records.skipped.add(index)
        others = set(self.group.majority()) - {replica.name}
        is_connected = "" not in self.faults  # the key of a fault of the network
        has_state = is_connected and any(map(self._can_supply_state, others))
        with contextlib.suppress(ConsensusError):
            replica.skip_entry(index)
        # A request that stays pending can take effect if a later step stops that voter.
        ends_s = time.monotonic() + TIMEOUT_S
        while has_state and is_repeating() and replica.status().paused_index == index:
            has_state = time.monotonic() < ends_s
            time.sleep(RETRY_S)
        if is_repeating() and not has_state:
            self.records.replaceable_skips.add(index)

    def _can_supply_state(self, name: str) -> bool:
        member, replica = self.members.get(name), self.group.replicas.get(name)
        if not (member and replica and member.is_voter) or member.is_leaving or member.was_rebuilt:
            return False
        return not replica.status().paused_index

    def settle(self) -> None:
        """End all faults, and wait until the operations have ended and all members are ready."""
        self.heal()
        for name, share in self.delays.items():
            self.delay(name, min(share, TOLERATED_DELAY))
        self.forget_removed()
        for member in self.members.values():
            if member.name not in self.group.replicas and not member.has_lost_disk:
                self.start(member)
        for thread in self._threads:
            self.until(4, "operation does not end", partial(_running, thread))
        for member in list(self.members.values()):
            if member.has_lost_disk:
                self.until(5, "ready without data", partial(self._ready, member))
                self.until(5, "answer without data", partial(self._answering, member))
        for member in list(self.members.values()):
            if member.is_leaving and not member.is_removed:
                self.until(4, "group does not recover", partial(self._remove, member))
            self.forget_removed()
        ready: list[MemberState] = []  # an absent member may start meanwhile
        while waiting := next((each for each in self.members.values() if each not in ready), None):
            self.until(4, "group does not recover", partial(self._wait_ready, waiting))
            waiting.is_voter = True
            ready.append(waiting)
        for name in self.delays:
            self.delay(name, 0)
        self.is_changing = False
        self.overlapping = self.in_progress()

    def _wait_ready(self, member: MemberState) -> str:
        try:
            self.group.replicas[member.name].wait_ready(TIMEOUT_S)
        except ConsensusError as error:
            statuses = [replica.status() for replica in self.group.replicas.values()]
            views = [
                f"{it.engine.node_id} (leader {it.engine.leader}, applied {it.applied_index}, "
                f"members {' '.join(each.id for each in it.engine.members)}) {it.problems or ''}"
                for it in statuses
            ]
            self._restart_if_stranded(member)
            return "\n".join([f"{member.name}: {error}", *views])
        return ""

    def _restart_if_stranded(self, member: MemberState) -> None:
        """Give a joining member another address if its contact was removed before it could join.

        The member may not know any of the remaining members, so an operator has to do that.
        """
        contact = self.group._members[member.name].join
        has_joined = bool(self.group.replicas[member.name].status().engine.members)
        if contact and contact not in self.group.names and not has_joined:
            self.group.stop(member.name)
            self.start(member)

    def _remove(self, member: MemberState) -> None:
        staying = [each for each in self.members.values() if each.is_voter and not each.is_leaving]
        with contextlib.suppress(MemberWasRemoved):
            self.group.replicas[staying[0].name].remove_member(member.name)
        member.is_removed = True

    def _ready(self, member: MemberState) -> str:
        replica = self.group.replicas.get(member.name)
        is_ready = replica is not None and replica.health(0.05).ready
        return f"{member.name} has lost its disk and is ready" if is_ready else ""

    def _answering(self, member: MemberState) -> str:
        if not self.group.is_live(member.name):
            return ""
        subject = next(iter(self.subjects.values()))
        for method in subject.methods("query")[:1]:
            target = CallTarget(self.group, member.name, subject, 0, 0.05, Consistency.SERIALIZABLE)
            with contextlib.suppress(Exception):
                CALLERS["replica"](target)(method, subject.examples[method].drawn()[0])
                return f"{member.name} has lost its disk and answers a serializable query"
        return ""


def _raft_timing(given: dict[str, Any]) -> dict[str, int]:
    """Return longer timeouts on a busy host, where elections would otherwise never end."""
    load = load_per_core()
    factor = min(1 + int(load / LOAD_PER_CORE_MAX), SLOWDOWN_MAX)
    timing = {name: each * factor for name, each in OPTIONS.items() if name.endswith("_ms")}
    return timing if given.keys().isdisjoint(timing) else {}


def _running(thread: threading.Thread) -> str:
    thread.join(0.2)
    return thread.name if thread.is_alive() else ""
