"""What must hold when all faults have ended. ``Run.settle`` checks halts and recovery."""

from __future__ import annotations

import contextlib
import re
from collections import Counter
from collections.abc import Mapping
from functools import partial

from consensus import errors
from consensus.calls.wakeups import IN_LINE
from consensus.problems import Problem
from consensus.services.checks.divergence import record
from consensus.testing.lifecycle.calls import attempt, prepare, target_of
from consensus.testing.lifecycle.history import Violation
from consensus.testing.lifecycle.jobs import check_jobs, waiting_jobs
from consensus.testing.lifecycle.model import state_hashes
from consensus.testing.lifecycle.records import Subscription
from consensus.testing.lifecycle.registry import INVARIANTS, invariant
from consensus.testing.lifecycle.replay import ModelReplay, matches
from consensus.testing.lifecycle.run import TIMEOUT_S, MemberState, Run, Skip
from consensus.testing.lifecycle.subject import Subject
from consensus.testing.lifecycle.timers import name_of, next_timer_ms, pending_timers


class _LogHasGrown(Exception):
    """A member has applied a command that the models have not received."""


def check_invariants(run: Run) -> ModelReplay:
    """End all faults, read every member, and check the group against the models."""
    run.timeline.stand_still()
    for extension in run.extensions.values():
        extension.end()
    run.settle()
    for extension in run.extensions.values():
        extension.conclude()
    wait_for_timers(run)
    for member in run.members.values():
        for subject in run.subjects.values():
            read_machine(run, member, subject)
    while True:
        with contextlib.ExitStack() as cleanup, contextlib.suppress(_LogHasGrown):
            models = {}
            for name, subject in run.subjects.items():
                model = run.new_model(subject)
                models[name] = cleanup.enter_context(contextlib.closing(model))
            replay = ModelReplay(run.records, models, run.timeline.times)
            for check in INVARIANTS:
                check(run, replay)
            run.check_members()
            return replay


def check_pending_timers(run: Run, replay: ModelReplay) -> None:
    """Advance the time until the pending timers are due, and check the group again.

    The first check is needed too, because timers often delete a part of the state.
    """
    pending = [each for model in replay.models.values() for each in model.timers.pending]
    if times_ms := [each.latest_ms for each in pending if run.timeline.can_reach(each.latest_ms)]:
        run.timeline.advance_to(max(times_ms))
        check_invariants(run)


def wait_for_timers(run: Run) -> None:
    """Wait until no member has a timer that is due. The time must stand still."""

    def due() -> str:
        for name, replica in list(run.group.replicas.items()):
            due_ms = replica._run(next_timer_ms)
            if due_ms is not None and due_ms <= run.group.clock.now_ms():
                return f"{name} has a timer that is due"
        return ""

    run.until(10, "timer does not run", due)


def read_machine(run: Run, member: MemberState, subject: Subject) -> None:
    """Call each query of a machine on a member."""
    target = target_of(run, subject.name, member)
    for method in subject.methods("query"):
        with contextlib.suppress(Skip):
            arguments = subject.examples[method].drawn()[0]
            caller, begin = prepare(run, target, method, arguments, "replica")
            attempt(run, caller, begin())


def member_hashes(run: Run, member: MemberState) -> dict[str, Mapping[str, bytes]]:
    """Return the hashes of a member's machines."""

    async def hashes(node: object) -> dict[str, Mapping[str, bytes]]:
        return {name: state_hashes(machine) for name, machine in member.machines.items()}

    return run.group.replicas[member.name]._run(hashes)


def check_log(run: Run, replay: ModelReplay) -> None:
    """Begin again after an expiry, or after a command whose caller has given up."""
    if max(run.records.log.copy(), default=0) > replay.last_index:
        raise _LogHasGrown


@invariant
def calls_agree_with_the_model(run: Run, replay: ModelReplay) -> None:
    replay.check_commands()
    replay.check_queries()


@invariant
def backups_have_all_acknowledged_commands(run: Run, replay: ModelReplay) -> None:
    for backup in run.records.backups:
        if backup.last_index < (seen := replay.lowest_index(backup.began.order)):
            details = f"it ends at index {backup.last_index}; callers had seen index {seen}"
            raise Violation(1, "incomplete backup", details)


@invariant
def an_absent_member_prevents_no_backup(run: Run, replay: ModelReplay) -> None:
    def save() -> None:
        next(iter(run.group.replicas.values())).backup(run.directory / "last.backup")

    if run.absent:
        run.until(4, "no backup beside an absent member", save)


def _wait_applied(run: Run, member: MemberState, index: int) -> None:
    def behind() -> str:
        replica = run.group.replicas[member.name]
        if replica.status().applied_index < index:
            replica.wait_ready(TIMEOUT_S)
            return f"{member.name} has not applied index {index}"
        return ""

    run.until(4, "group does not recover", behind)


@invariant
def timers_agree_with_the_model(run: Run, replay: ModelReplay) -> None:
    """Each run had a due timer, each member has all other timers, and none of those is due."""
    models = [model.timers for model in replay.models.values()]
    if run.records.skipped or not all(timers.are_known for timers in models):
        return  # the model cannot tell what a skipped command has left
    for timers in models:
        if timers.wrong_runs:
            raise Violation(10, "timer runs early or again", timers.wrong_runs[0])
    pending = [each for timers in models for each in timers.pending]
    kept = [each for timers in models for each in timers.kept]
    expected = Counter(name_of(each.timer) for each in (*pending, *kept))

    def compare(member: MemberState) -> str:
        found = run.group.replicas[member.name]._run(pending_timers)
        check_log(run, replay)
        if found is None:
            return f"{member.name} runs a timer"
        if lost := expected - found:
            raise Violation(10, "lost timer", f"{member.name} lacks {min(lost)}")
        if surplus := found - expected:
            raise Violation(10, "surplus timer", f"{member.name} still has {min(surplus)}")
        return ""

    def overdue() -> str:
        check_log(run, replay)
        now_ms = run.group.clock.now_ms()
        return ", ".join(name_of(each.timer) for each in pending if each.latest_ms <= now_ms)

    for member in list(run.members.values()):
        _wait_applied(run, member, replay.last_index)
        run.until(10, "timer does not run", partial(compare, member))
    if not run.records.first_index:  # a restore postpones timers
        run.until(10, "timer does not run", overdue)


@invariant
def each_kept_push_has_one_job(run: Run, replay: ModelReplay) -> None:
    """Each job of a command that has succeeded is in its queue or on its way, and no other is."""
    models = replay.models.values()
    if run.records.skipped or not all(model.timers.are_known for model in models):
        return
    pushed = [job for model in models for job in model.pushed if job.queue in replay.models]
    delivered = [job for model in models for job in model.delivered]
    for member in list(run.members.values()):
        _wait_applied(run, member, replay.last_index)
        waiting = run.group.replicas[member.name]._run(waiting_jobs)
        check_log(run, replay)
        check_jobs(member.name, pushed, [*delivered, *waiting])


@invariant
def states_agree_with_the_model(run: Run, replay: ModelReplay) -> None:
    expected = {name: state_hashes(model.machine) for name, model in replay.models.items()}
    is_upgraded = run.records.upgraded_after is not None
    for member in list(run.members.values()):
        _wait_applied(run, member, replay.last_index)
        if member.earlier and is_upgraded:  # its class may have other attributes than the model's
            continue
        found = member_hashes(run, member)
        check_log(run, replay)
        for name, parts in expected.items():
            if differing := sorted({part for part, _ in parts.items() ^ found[name].items()}):
                details = f"{name} of {member.name} is not as the model: {', '.join(differing)}"
                raise Violation(1, "wrong state", details)


@invariant
def streams_are_exact(run: Run, replay: ModelReplay) -> None:
    for subscription in run.records.subscriptions:
        run.until(8, "stream is behind", partial(_missing, run, replay, subscription))


def _missing(run: Run, replay: ModelReplay, subscription: Subscription) -> str:
    """Check what a stream has yielded so far; return what it still has to yield."""
    call, received, error = subscription.call, list(subscription.received), subscription.error
    check_log(run, replay)
    texts = ", ".join(each.text for each in received[-8:])
    if call.method:
        lowest = replay.lowest_index(call.began.order)
        spans = [span for span in replay.spans[call] if span.last >= lowest]
        for answer in received:
            while spans and not matches(answer, spans[0]):
                del spans[0]
            if not spans:
                raise Violation(8, "watch goes back", f"{call} yielded {texts}")
        is_complete = bool(received) and matches(received[-1], spans[-1])
        machine = replay.models[call.machine].machine
        if getattr(machine, "_raftyard_wakeups", {}).get(call.method, ("",))[0] == IN_LINE:
            is_complete = is_complete or not getattr(machine, call.method)()[1]  # no free item
    else:
        emitted = [event.exact for _, event in replay.models[call.machine].events]
        positions = subscription.positions[: len(received)]
        is_ordered = positions == sorted(set(positions))
        if not is_ordered or [each.exact for each in received] != emitted[: len(received)]:
            raise Violation(8, "wrong events", f"{call} yielded {texts} at {positions[-8:]}")
        is_complete = len(received) == len(emitted)
    is_of_member = isinstance(error, errors.Stopped | errors.Halted)
    if error is not None and not (is_of_member and subscription.may_end()):
        if call.method and not _is_of_library(error):  # the query has raised it
            return ""
        raise Violation(8, "stream ends", f"{call}: {type(error).__name__}: {error}")
    return "" if is_complete or subscription.may_end() else f"{call} yielded only {texts}"


def _is_of_library(error: BaseException) -> bool:
    of_call = errors.CommandFailed | errors.InvalidCommand
    return isinstance(error, errors.ConsensusError) and not isinstance(error, of_call)


@invariant
def no_member_has_stopped_for_a_difference(run: Run, replay: ModelReplay) -> None:
    """A member keeps the file after its repair, so this also finds a stop that has ended."""
    for path in () if run.may_differ() else run.group.directory.glob(f"*/{record.FILE.name}"):
        raise Violation(9, "stopped member", f"{path.parent.name} has stored {path.read_text()}")


@invariant
def equal_members_report_no_problem(run: Run, replay: ModelReplay) -> None:
    if len({member.earlier for member in run.members.values()}) == 1:
        run.until(9, "false alarm", partial(problems, run))


def problems(run: Run) -> str:
    """Return the problems that the members report, except for expected ones and absent members."""
    expected = run.expected_problems()
    found = [(name, replica.status().problems) for name, replica in run.group.replicas.items()]
    reported = [
        f"{name}: {text}"
        for name, texts in found
        for text in texts
        if Problem.of(text).code not in expected
    ]
    return "; ".join(it for it in reported if {*re.findall(r"\w+", it)}.isdisjoint(run.absent))
