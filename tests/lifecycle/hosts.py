"""Errors that only some hosts have, wherever a machine's code calls ``use_host``.

The model cannot predict such an error, nor which of several correct decisions the group takes. So a
machine stores the mark that each ``use_host`` returns. The final state of one member then tells how
far each command has got, and the model fails at the same places. All other members, all results and
all answers during the history must agree with that one sequence of states.
"""

from __future__ import annotations

import errno
import importlib
import itertools
import math
import threading
import time
from dataclasses import dataclass
from typing import Any
from zoneinfo import ZoneInfoNotFoundError

from consensus import NodeStatus
from consensus.codec.current import active_release
from consensus.machines.running import RUNNING, RunningCommand
from consensus.problems import Code, Problem
from consensus.runtime.releases import RELEASE_0_4, RELEASE_0_5
from consensus.services.failures.notes import Notes
from consensus.services.failures.votes import Verdict
from consensus.testing.lifecycle import calls, faults
from consensus.testing.lifecycle.arguments import Arguments
from consensus.testing.lifecycle.history import Violation
from consensus.testing.lifecycle.reading import keep_reading
from consensus.testing.lifecycle.records import Records
from consensus.testing.lifecycle.registry import Choices, operation
from consensus.testing.lifecycle.run import TIMEOUT_S, Extension, MemberState, Run, Skip

Mark = tuple[int, int]
"""The index of a command, and the number of a step that it has passed."""

HALTING = ("import", "disk")
VOTED_SINCE_0_4 = ("SQL function", "migration")
"""Until the activation, an error in these places can make the members differ."""
STUCK_S = 3.0
READS_AFTER_ERROR = 6


def cause_error(kind: str) -> None:
    """Raise an error as the system does. A ``raise`` in a machine would reach the caller."""
    if kind == "memory":
        bytes(2**62)
    elif kind == "file":
        open("/a/file/that/this/host/lacks")  # noqa: SIM115
    elif kind == "zone":
        raise ZoneInfoNotFoundError("No time zone found with key Asia/Calcutta")
    elif kind == "import":
        importlib.import_module("a_package_that_this_host_lacks")
    raise OSError(errno.ENOSPC, "No space left on device")


@dataclass
class Fault:
    halts: str
    """One of ``HALTING``, or "" for an error about which the members vote."""
    place: str
    step: int
    times: int


class Hosts(Extension):
    """The faults of one history's hosts, and what they have caused."""

    def __init__(self, run: Run, kind: str) -> None:
        self.run = run
        self.kind = kind
        """The error of all votes. A caller gets that of its own member, so they must be equal."""
        self.faults: list[tuple[str, Fault]] = []
        self.has_raised = threading.Event()
        self._failed: set[int] = set()
        self._passed: set[Mark] = set()
        """The marks that some member has made."""
        self._records: Records | None = None
        self._earlier_index = 0
        """The marks up to this index may have been made before this group's hosts were watched."""
        self._final: set[Mark] = set()
        self._failed_on: set[tuple[int, str]] = set()
        self._restarted_at: set[tuple[int, str]] = set()
        self._orphaned: set[int] = set()
        """The failed commands that were skipped, because no member could reach their effect."""
        self._revived: dict[int, set[int]] = {}
        """For each skipped vote, the skipped commands that its member may have applied."""
        self._recovering = ""
        """The member that is being restarted with ``force_new_cluster``."""
        self._lock = threading.Lock()
        self._working_s = self._committing_s = time.monotonic()

    def watch(self) -> None:
        """Note how far the group has got before its first fault. A restore begins a new group.

        Its members can run a timer before the history knows them, and ``use`` misses those marks.
        """
        if self._records is not self.run.records:
            self._records, self._earlier_index = self.run.records, self.run.records.last_index

    def use(self, machine: Any, mark: Mark, place: str) -> None:
        for member in list(self.run.members.values()):
            for name, each in list(member.machines.items()):
                if each is machine:
                    self._use_as_member(member, name, mark, place)
                    return
        if mark[0] in self._failed and mark not in self._final:  # the model
            cause_error(self.kind)

    def _use_as_member(self, member: MemberState, machine: str, mark: Mark, place: str) -> None:
        with self._lock:
            own = (each for name, each in self.faults if name == member.name and each.times)
            fault = next((it for it in own if it.step == mark[1] and it.place in ("", place)), None)
            if fault is None or not self._is_voted(place):
                self._passed.add(mark)
                return
            fault.times -= 1
            self._failed.add(mark[0])
            self._failed_on.add((mark[0], member.name))
        member.may_halt |= bool(fault.halts)
        self.run.counts.update([f"error {fault.halts or self.kind} in a {place}"])
        if (unread := self.run.records.unread) is not None:
            for _ in range(READS_AFTER_ERROR):
                unread.put((member.name, machine))
        self.has_raised.set()
        cause_error(fault.halts or self.kind)

    def _is_voted(self, place: str) -> bool:
        if self.kind == "zone":
            return active_release() >= RELEASE_0_5
        return place not in VOTED_SINCE_0_4 or active_release() >= RELEASE_0_4

    def intervene(self) -> None:
        """Restart the members that need a state which no voter has, as their status advises.

        The only member that has applied a command may be a learner, or may have been lost since.
        A restart cannot reproduce what a failure has left on a removed member, or in a state with a
        command that was skipped afterwards. That needs a skip. So does a member that has applied a
        skipped command, if the others wait for its state after a later command.

        At first, all members act, as they may if their operators do not coordinate. Each skip can
        then pause the other member at a new vote. So once a vote has been skipped, only one member
        skips, as the status advises.
        """
        run = self.run
        self._recover_if_stranded()
        live = [each for each in run.members.values() if run.group.is_live(each.name)]
        statuses = {each.name: run.group.replicas[each.name].status() for each in live}
        needy = [it for it in live if "needs the state" in str(statuses[it.name].problems)]
        intact = [it for it in live if it.is_voter and not (it.is_leaving or it.was_rebuilt)]
        voters = [it for it in intact if not _is_learner(it.name, statuses[it.name])]
        if not needy or any(_can_continue(statuses[each.name]) for each in voters):
            self._working_s = time.monotonic()
        elif time.monotonic() > self._working_s + STUCK_S:
            self.end()
            run.counts.update(["outcome no voter has the state"])
            skipping = [it for it in needy if self._needs_skip(statuses[it.name])]
            if self._revived and skipping:
                needy = [min(skipping, key=lambda it: (it not in intact, it.name))]
            for member in needy:
                self._restart_or_skip(member, statuses[member.name])
            self._working_s = time.monotonic()

    def _recover_if_stranded(self) -> None:
        """Skip, and then follow the advice, if a paused leader can never commit a vote.

        A paused leader sends no snapshot. So if the other voters have lost their disks or need a
        snapshot, the group has no quorum although a majority is running.
        """
        run = self.run
        leader = next((each for each in run.members.values() if self._is_stranded(each)), None)
        if leader is None:
            self._committing_s = time.monotonic()
        elif time.monotonic() > self._committing_s + STUCK_S:
            self.end()
            replica = run.replica(leader)
            if "force_new_cluster" not in str(replica.status().problems):
                run.skip(replica, replica.status().paused_index)
                return
            run.counts.update(["outcome recovered for a skip"])
            for member in run.members.values():
                member.is_removed = member is not leader
            run.absent.clear()
            run.forget_removed()
            run.group.stop(leader.name)
            self._recovering = leader.name
            run.start(leader)
            self._recovering = ""

    def _is_stranded(self, member: MemberState) -> bool:
        lost = {it.name for it in self.run.members.values() if it.has_lost_disk and it.is_voter}
        if not lost or not self.run.group.is_live(member.name):
            return False
        replica = self.run.group.replicas[member.name]
        status = replica.status()
        if not status.paused_index or status.engine.leader != member.name:
            return False
        voters = {each.id for each in status.engine.members if not each.learner}
        behind = replica._run(_awaiting_snapshot)
        return 2 * len(voters - lost - behind) <= len(voters)

    def options_of(self, name: str) -> dict[str, Any]:
        return {"force_new_cluster": True} if name == self._recovering else {}

    def _needs_skip(self, status: NodeStatus) -> bool:
        run, index = self.run, status.paused_index
        staying = {name for name, each in run.members.items() if not each.is_leaving}
        failed_on = {name for at, name in self._failed_on if at == index}
        follows_skip = bool(failed_on) and any(each < index for each in run.records.skipped)
        return bool(failed_on - staying) or follows_skip or _has_applied_skipped(status)

    def _restart_or_skip(self, member: MemberState, status: NodeStatus) -> None:
        run, index = self.run, status.paused_index
        if (index, member.name) in self._restarted_at and self._needs_skip(status):
            self._orphaned.add(index)
            if _has_applied_skipped(status):
                self._revived[index] = set(run.records.skipped)
            run.skip(run.replica(member), index)
        else:
            self._restarted_at.add((index, member.name))
            run.group.stop(member.name)
            run.start(member)

    def before_join(self) -> None:
        with self._lock:
            self.faults = [(name, each) for name, each in self.faults if not each.halts]

    def end(self) -> None:
        with self._lock:
            self.faults.clear()

    def conclude(self) -> None:
        run = self.run
        run.until(4, "failed migration is not repeated", self._repeat_migrations)
        self._final = set()
        for machine in machines_of(run):
            run.until(4, "group does not recover", lambda name=machine: self._read_marks(name))
        self._failed |= run.records.skipped
        verdicts = self._skip_verdicts()
        for index in run.records.skipped & run.records.log.keys():
            machine, last = run.records.log[index][0], (index, 1)
            is_replaced = index in verdicts and verdicts[index].skips > 1
            if is_replaced and index not in self._orphaned | run.records.replaceable_skips:
                details = f"a voter had the state that the first skip of index {index} chose"
                raise Violation(1, "skip replaced", details)
            votes = [at for at, each in self._revived.items() if index in each and at in verdicts]
            was_applied = last in self._passed or index <= self._earlier_index
            was_undone = was_applied and last not in self._final
            is_lost = is_replaced or votes or index in self._orphaned or was_undone
            if is_lost and machine in machines_of(run):
                ends = [verdicts[each].decided_at for each in (index, *votes) if each in verdicts]
                self._exempt_answers(machine, index, max(ends, default=math.inf))

    def _skip_verdicts(self) -> dict[int, Verdict]:
        """Return the last verdict about each skipped index that a remaining member has noted."""
        noted = [
            (index, note.verdict)
            for replica in list(self.run.group.replicas.values())
            for index, note in Notes.read(replica.directory).by_index.items()
            if note.verdict and note.verdict.skips
        ]
        return dict(sorted(noted, key=lambda each: each[1].skips))

    def _repeat_migrations(self) -> str:
        for replica in list(self.run.group.replicas.values()):
            if failed := [each for each in replica.status().problems if "the migration of" in each]:
                self.run.start_absent()
                self.run.settle()
                replica.activate_versions()
                return failed[0]
        return ""

    def _read_marks(self, machine: str) -> None:
        marks = calls.target_of(self.run, machine, self.run.member(0)).own_proxy().read_marks()
        self._final.update(map(tuple, marks))

    def _exempt_answers(self, machine: str, index: int, decided_at: float) -> None:
        """Accept any answer that can come from the states that a skip has discarded.

        These states begin at the skipped command and end at the deciding vote, which no member
        passes with such a state. A member that lags can still show one to a serializable query or
        a stream. Acknowledged commands must be in the log in any case.
        """
        self.run.counts.update(["outcome applied and then skipped"])
        self.run.close_streams()
        for call in self.run.records.calls:
            if call.machine == machine and call.ended and call.ended.last_index >= index:
                may_lag = not (call.is_command or call.is_linearizable)
                if may_lag or call.began.last_index < decided_at:
                    call.answers = [each._replace(exact=None, json=None) for each in call.answers]


async def _awaiting_snapshot(node: Any) -> frozenset[str]:
    return node.engine.stats().members_awaiting_snapshot


def _is_learner(name: str, status: NodeStatus) -> bool:
    """``MemberState.is_voter`` is also true for a learner that has been ready."""
    return any(each.learner for each in status.engine.members if each.id == name)


def _can_continue(status: NodeStatus) -> bool:
    """A member that waits for a snapshot from a paused leader refers to that leader's remedy."""
    remedies = [Problem.of(problem).remedy for problem in status.problems]
    return not (status.paused_index or any("for the paused member" in it for it in remedies))


def _has_applied_skipped(status: NodeStatus) -> bool:
    return any(Problem.of(it).code is Code.SKIPPED_COMMAND_APPLIED for it in status.problems)


class _Current:
    """Holds the hosts of the latest history. An instance keeps them from the members' checks."""

    __slots__ = ()
    hosts: Hosts | None = None


def use_host(step: int, place: str = "command") -> Mark:
    """Stand for code that needs memory, a file or a package. ``step`` is 0 or 1."""
    running = RUNNING.get()
    if not isinstance(running, RunningCommand):
        return 0, step
    mark = running.entry.index, step
    hosts = _Current.hosts
    if hosts is not None and not hosts.run.has_ended:
        hosts.use(running.machine, mark, place)
    return mark


def machines_of(run: Run) -> list[str]:
    return [name for name, each in run.subjects.items() if "read_marks" in each.kinds]


def _fault(choices: Choices) -> Arguments:
    random = choices.random
    places = [place for it in choices.subjects for place in getattr(it.machine, "PLACES", ())]
    some = tuple(random.sample(range(5), random.choice([1, 1, 2, 3])))
    return {"members": random.choice([some, some, "all"]), "place": random.choice(places or [""])}


@operation(
    7,
    _fault,
    error=["memory", "memory", "file", "zone", *HALTING],
    step=[0, 1, 1, 1, None],
    times=[1, 1, 1, 2],
)
def break_hosts(
    run: Run,
    members: tuple[int, ...] | str = (0,),
    place: str = "",
    error: str = "memory",
    step: int | None = 1,
    times: int = 1,
) -> None:
    """Let some members fail when they next reach a step; with None, at different steps."""
    if not machines_of(run):
        raise Skip
    if "hosts" not in run.extensions:
        hosts = Hosts(run, "memory" if error in HALTING else error)
        run.extensions["hosts"] = _Current.hosts = hosts
    run.extensions["hosts"].watch()
    if run.records.unread is None:
        keep_reading(run)
    names = list(run.members) if members == "all" else {run.member(it).name for it in members}
    for name, turn in zip(sorted(names), itertools.cycle([0, 1])):
        halts = error if error in HALTING else ""
        fault = Fault(halts, place, turn if step is None else step, times)
        run.extensions["hosts"].faults.append((name, fault))


@operation(
    8,
    lambda choices: choices.call("command"),
    member=lambda choices: choices.random.choice(["all", "all", "leader", choices.member()]),
    moment=["error", "pause", "answer", "answer"],
    how=["crash", "lose_power"],
)
def crash_at_vote(
    run: Run,
    machine: str,
    method: str,
    arguments: Arguments,
    member: int | str = "all",
    moment: str = "answer",
    how: str = "crash",
) -> None:
    """Call a command while hosts are broken, and crash at its error, in its vote or just after."""
    hosts = run.extensions.get("hosts")
    if not (isinstance(hosts, Hosts) and machine in machines_of(run) and run.group.majority()):
        raise Skip
    if not any(each.times and each.place != "migration" for _, each in hosts.faults):
        raise Skip
    hosts.has_raised.clear()
    call = run.begin("command", calls.command(run, machine, method, arguments))
    ends_s = time.monotonic() + TIMEOUT_S
    while call.is_alive() and time.monotonic() < ends_s:
        if hosts.has_raised.is_set() and (
            moment == "error" or (moment == "pause" and _pauses(run))
        ):
            break
        call.join(0.002)
    try:
        if hosts.has_raised.is_set():
            getattr(faults, how)(run, member)
    except Skip:  # the member does not run. The step remains, because it has called a command
        return


def _pauses(run: Run) -> bool:
    return any(replica.status().paused_index for replica in run.group.replicas.values())
