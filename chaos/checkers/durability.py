"""Every acknowledged write is still stored, and all members store the same data.

The evidence is the log of all revisions that each member returned after the run.
"""

from __future__ import annotations

from collections.abc import Sequence

from chaos.checkers.statediff import differing_members
from chaos.checkers.verdict import CheckResult, Findings, Kind
from chaos.history.format import REFERENCE, History, MemberState, WatchEvent


def check_durability(history: History) -> CheckResult:
    """Look for each acknowledged write in every member's log, apart from compacted revisions.

    ``unknown`` if there are no logs.
    """
    findings = Findings()
    logs = history.member_logs
    stored = {member: {(e.key, e.value) for e in log} for member, log in logs.items()}
    compacted = _compacted(history)
    for write in history.operations:
        if not write.wrote:
            continue
        missing_on = [
            member
            for member, pairs in sorted(stored.items())
            if (write.key, write.value) not in pairs and write.revision > compacted.get(member, 0)
        ]
        if missing_on:
            where = "every member" if len(missing_on) == len(stored) else ", ".join(missing_on)
            text = (
                f"{write.f} {write.key}={write.value!r}, acknowledged by "
                f"{write.node or 'a member'} at revision {write.revision}, is missing on {where}"
            )
            findings.add(Kind.LOST_WRITE, text, (write.id,), write.revision)
    return findings.decided_if("durability", logs, "no member returned its log")


def check_convergence(history: History) -> CheckResult:
    """Check that all members end with the same log and the same state hash.

    The logs are compared with each other and with the reference log. The verdict is ``unknown`` if
    no two members can be compared, or if the only evidence is hashes taken at different indexes.
    """
    findings = Findings()
    compacted = _compacted(history)
    names = sorted(history.watches, key=lambda name: (name == REFERENCE, name))
    for name in names[1:]:
        first = max(compacted.get(names[0], 0), compacted.get(name, 0))
        logs = [
            [event for event in history.watches[one] if event.revision > first]
            for one in (names[0], name)
        ]
        _compare_logs(names[0], logs[0], name, logs[1], findings)
    compared = _compare_states(history.states, findings) or len(history.member_logs) > 1
    if not history.member_logs and len({state.position for state in history.states}) > 1:
        compared = False
    hashes = ", ".join(f"{state.member} at {state.position}" for state in history.states)
    reason = f"the members returned no hashes of one applied index ({hashes or 'no answer'})"
    return findings.decided_if("convergence", compared, reason)


def check_problems(history: History) -> CheckResult:
    """Report what the members found themselves, such as mistakes in checking mode."""
    findings = Findings()
    members: dict[str, list[str]] = {}
    for state in history.states:
        for problem in state.problems:
            members.setdefault(problem, []).append(state.member)
    for problem, names in members.items():
        findings.add(Kind.REPORTED_PROBLEM, f"{problem} (reported by {', '.join(names)})")
    return findings.result("problems")


def check_explained(history: History) -> CheckResult:
    """Check that a client sent every write in the logs. For workloads on registers."""
    findings = Findings()
    sent = {(op.key, op.value) for op in history.operations if op.may_write}
    reported: set[WatchEvent] = set()
    for name in sorted(history.watches):
        for event in history.watches[name]:
            if (event.key, event.value) not in sent and event not in reported:
                reported.add(event)
                text = (
                    f"{name} stores {event.key}={event.value!r} at revision {event.revision}, "
                    "which no client wrote"
                )
                findings.add(Kind.UNEXPLAINED_EVENT, text, (), event.revision)
    return findings.decided_if("explained", history.watches, "no member returned its log")


def _compacted(history: History) -> dict[str, int]:
    return {state.member: state.compact_revision for state in history.states}


def _compare_states(states: Sequence[MemberState], findings: Findings) -> bool:
    """Compare hashes of equal positions and compactions; return False if there are no pairs."""
    groups: dict[tuple[int, int], list[MemberState]] = {}
    for state in states:
        groups.setdefault((state.position, state.compact_revision), []).append(state)
    for group in groups.values():
        minority = differing_members(group)
        others = [state for state in group if state.member not in minority]
        names = " and ".join(state.member for state in others)
        for state in group:
            if state.hash != others[0].hash:
                who = f"{state.member} differs from {names}" if minority else "no majority agrees"
                text = f"{who}: {_describe_difference(others[0], state)}"
                findings.add(Kind.MEMBERS_DISAGREE, text, (), state.position)
    return any(len(group) > 1 for group in groups.values())


def _describe_difference(one: MemberState, other: MemberState) -> str:
    for path, value in one.parts.items():
        if other.parts.get(path, value) != value:
            return (
                f"after the same {one.position} commands, {path} is {value} on {one.member} but "
                f"{other.parts[path]} on {other.member}"
            )
    return (
        f"at {one.position} the state of {one.member} hashes to {one.hash}, that of "
        f"{other.member} to {other.hash}"
    )


def _compare_logs(
    one: str,
    log: Sequence[WatchEvent],
    other: str,
    other_log: Sequence[WatchEvent],
    findings: Findings,
) -> None:
    for a, b in zip(log, other_log, strict=False):
        if a != b:
            text = (
                f"{one} has {a.key}={a.value!r} at revision {a.revision}, {other} has "
                f"{b.key}={b.value!r} at revision {b.revision}"
            )
            findings.add(Kind.MEMBERS_DISAGREE, text, (), min(a.revision, b.revision))
            return
    if len(log) != len(other_log):
        text = f"{one} has {len(log)} events, {other} has {len(other_log)}"
        findings.add(Kind.MEMBERS_DISAGREE, text)
