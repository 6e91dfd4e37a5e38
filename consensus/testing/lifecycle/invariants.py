"""What must hold when all faults have ended. ``Run.settle`` checks halts and recovery."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Mapping
from functools import partial

from consensus import errors
from consensus.calls.wakeups import IN_LINE
from consensus.testing.lifecycle.calls import attempt, prepare, target_of
from consensus.testing.lifecycle.history import Violation
from consensus.testing.lifecycle.model import state_hashes
from consensus.testing.lifecycle.records import Subscription
from consensus.testing.lifecycle.registry import INVARIANTS, invariant
from consensus.testing.lifecycle.replay import ModelReplay, matches
from consensus.testing.lifecycle.run import TIMEOUT_S, MemberState, Run, Skip
from consensus.testing.lifecycle.subject import Subject


class _LogHasGrown(Exception):
    """A member has applied a command that the models have not received."""


def check_invariants(run: Run) -> None:
    """End all faults, read every member, and check the group against the models."""
    for extension in run.extensions.values():
        extension.end()
    run.settle()
    for extension in run.extensions.values():
        extension.conclude()
    for member in run.members.values():
        for subject in run.subjects.values():
            read_machine(run, member, subject)
    while True:
        with contextlib.ExitStack() as cleanup, contextlib.suppress(_LogHasGrown):
            models = {}
            for name, subject in run.subjects.items():
                model = run.new_model(subject)
                models[name] = cleanup.enter_context(contextlib.closing(model))
            replay = ModelReplay(run.records, models, run.times)
            for check in INVARIANTS:
                check(run, replay)
            return run.check_members()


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


@invariant
def states_agree_with_the_model(run: Run, replay: ModelReplay) -> None:
    def behind(member: MemberState) -> str:
        replica = run.group.replicas[member.name]
        if replica.status().applied_index < replay.last_index:
            replica.wait_ready(TIMEOUT_S)
            return f"{member.name} has not applied index {replay.last_index}"
        return ""

    expected = {name: state_hashes(model.machine) for name, model in replay.models.items()}
    is_upgraded = run.records.upgraded_after is not None
    for member in list(run.members.values()):
        run.until(4, "group does not recover", partial(behind, member))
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
def equal_members_report_no_problem(run: Run, replay: ModelReplay) -> None:
    if len({member.earlier for member in run.members.values()}) == 1:
        run.until(9, "false alarm", partial(problems, run))


def problems(run: Run) -> str:
    """Return the problems that the members report, except those about absent members."""
    found = [(name, replica.status().problems) for name, replica in run.group.replicas.items()]
    reported = [f"{name}: {text}" for name, texts in found for text in texts]
    return "; ".join(it for it in reported if {*re.findall(r"\w+", it)}.isdisjoint(run.absent))
