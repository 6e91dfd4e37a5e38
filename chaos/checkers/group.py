"""The member lists that clients read are consistent, and each term has at most one leader.

The workload adds learners that are never started (``chaos.workloads.membership``). All changes to
them are known, so some order of additions, removals and lists must explain every answer. Faults
change the real members; for these there are rules that need no order: a removed member does not
return, a voter stays a voter, and no unknown member appears.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import attrs

from chaos.checkers.verdict import CheckResult, Findings, Kind, Verdict
from chaos.checkers.wgl import STEPS_MAX, check_wgl
from chaos.history.format import History, Operation, Outcome

CHECKER: Final = "group"
GROUP: Final = "group"
"""The key of all operations on the member list."""

LEARNERS: Final = "http://127.66."
"""Prefix of the URLs of the learners that are never started."""

MemberList = tuple[Operation, Mapping[str, tuple[str, bool]]]
"""A read of the member list: URL and whether it is a learner, by ID."""


def check_group(history: History, steps_max: int = STEPS_MAX) -> CheckResult:
    """Check all member lists.

    ``unknown`` without a read or without an acknowledged change, or if the search for an order
    takes more than ``steps_max`` steps.
    """
    findings = Findings()
    operations = [operation for operation in history.operations if operation.key == GROUP]
    lists: list[MemberList] = [
        (one, {id: (url, learner) for id, url, learner in one.output["members"]})
        for one in operations
        if one.f == "read" and one.outcome is Outcome.OK
    ]
    changes = [one for one in operations if one.f != "read"]
    _check_learners(changes, lists, findings)
    _check_promotions(changes, lists, findings)
    _check_identities(lists, findings)
    for id in sorted({id for _, members in lists for id in members}):
        _check_member(id, lists, findings)
    _check_unknown_members(history.header.get("peers"), lists, findings)
    if not str(history.header.get("target", "")).startswith("etcd"):
        _check_leaders(history, findings)  # etcd does not read leader and term atomically
    if findings.counts:
        return findings.result(CHECKER)
    ordered = check_wgl(_to_order(operations), frozenset[str](), _step, steps_max=steps_max)
    if ordered.verdict is Verdict.UNKNOWN:
        return findings.undecided(CHECKER, "the search for an order exceeded its limit")
    if ordered.verdict is Verdict.VIOLATED:
        return attrs.evolve(ordered, checker=CHECKER)
    tested = lists and any(one.outcome is Outcome.OK for one in changes)
    return findings.decided_if(CHECKER, tested, "the member list was not both changed and read")


def _learners(read: Operation) -> set[str]:
    return {url for _, url, _ in read.output["members"] if url.startswith(LEARNERS)}


def _to_order(operations: Sequence[Operation]) -> list[Operation]:
    """Return the operations that the search needs.

    Promotions change nothing, and changes of unknown outcome to a learner that no other operation
    mentions can be ignored.
    """
    mentioned: set[str] = set()
    for one in operations:
        if one.outcome is Outcome.OK:
            mentioned |= _learners(one) if one.f == "read" else {one.input["url"]}
    return [
        one
        for one in operations
        if one.f == "read" or (one.f in ("add", "remove") and one.input["url"] in mentioned)
    ]


def _step(learners: frozenset[str], operation: Operation) -> frozenset[str] | None:
    """Return the URLs of the learners after an operation, for ``check_wgl``.

    Changes that have no effect are impossible: an acknowledged one always has an effect, and for
    one of unknown outcome it makes no difference.
    """
    if operation.f == "read":
        return learners if _learners(operation) == learners else None
    changed = learners ^ {operation.input["url"]}
    return changed if (len(changed) > len(learners)) == (operation.f == "add") else None


def _check_learners(
    changes: Sequence[Operation], lists: Iterable[MemberList], findings: Findings
) -> None:
    """Compare each list with the changes to each learner before and during the read."""
    by_url: defaultdict[str, list[Operation]] = defaultdict(list)
    for change in changes:
        by_url[change.input["url"]].append(change)
    for read, members in lists:
        listed = {url for url, _ in members.values()}
        for url, own in by_url.items():
            done = [one for one in own if one.outcome is Outcome.OK and one.last_time < read.start]
            added = next((one for one in done if one.f == "add"), None)
            removed = next((one for one in done if one.f == "remove"), None)
            possible = {
                one.f
                for one in own
                if one.outcome is not Outcome.FAIL and one.start < read.last_time
            }
            if url in listed and removed is not None:
                _add(findings, Kind.MEMBER_RETURNED, f"{url} was removed", read, removed)
            elif url in listed and "add" not in possible:
                failed = [one for one in own if one.f == "add" and one.outcome is Outcome.FAIL]
                text = f"adding {url} {'failed' if failed else 'had not started'}"
                _add(findings, Kind.UNEXPLAINED_MEMBER, text, read, *failed[:1])
            elif url not in listed and added is not None and "remove" not in possible:
                text = f"{url} was added and not removed"
                _add(findings, Kind.MEMBER_LOST, text, read, added)


def _check_promotions(
    changes: Iterable[Operation], lists: Iterable[MemberList], findings: Findings
) -> None:
    for change in changes:
        if change.f == "promote" and change.outcome is Outcome.OK:
            text = f"{change.input['url']}, which was never started, was promoted"
            findings.add(Kind.WRONGLY_PROMOTED, text, (change.id,))
    for read, members in lists:
        for url, learner in members.values():
            if url.startswith(LEARNERS) and not learner:
                text = f"{url} was never started but votes"
                _add(findings, Kind.WRONGLY_PROMOTED, text, read)


def _check_identities(lists: Sequence[MemberList], findings: Findings) -> None:
    """Check that each ID has one URL, and each URL one ID."""
    seen: dict[str, tuple[str, Operation]] = {}
    for read, members in lists:
        for id, (url, _) in members.items():
            for key, value in ((id, url), (url, id)):
                first, earlier = seen.setdefault(key, (value, read))
                if first != value:
                    text = f"{key} was {first}, but is {value}"
                    _add(findings, Kind.MEMBER_IDENTITY, text, read, earlier)


def _check_member(id: str, lists: Sequence[MemberList], findings: Findings) -> None:
    """Check that a member does not return after its removal, and stays a voter."""

    def first(reads: Iterable[Operation]) -> Operation | None:
        return min(reads, key=lambda read: read.last_time, default=None)

    def after(earlier: Operation | None, reads: Iterable[Operation]) -> list[Operation]:
        return [one for one in reads if earlier is not None and one.start > earlier.last_time]

    listing = {read.id: members[id] for read, members in lists if id in members}
    present = [read for read, members in lists if id in members]
    absent = after(first(present), (read for read, members in lists if id not in members))
    gone = first(absent)
    for back in after(gone, present):
        assert gone is not None
        text = f"{listing[back.id][0]} ({id}) had been removed"
        _add(findings, Kind.MEMBER_RETURNED, text, back, gone)
    voted = first(read for read in present if not listing[read.id][1])
    for read in after(voted, present):
        if listing[read.id][1]:
            assert voted is not None
            text = f"{listing[read.id][0]} ({id}) was a voter but is a learner"
            _add(findings, Kind.MEMBER_DEMOTED, text, read, voted)


def _check_unknown_members(
    peers: Mapping[str, str] | None, lists: Iterable[MemberList], findings: Findings
) -> None:
    """Check that all members are in the header's ``peers``, if it has them."""
    if peers is None:
        return
    for read, members in lists:
        for url, _ in members.values():
            if not url.startswith(LEARNERS) and url not in peers.values():
                _add(findings, Kind.UNEXPLAINED_MEMBER, f"{url} was never added", read)


def _check_leaders(history: History, findings: Findings) -> None:
    leaders: dict[int, str] = {}
    reported: set[tuple[int, str]] = set()
    for status in history.statuses:
        if status.role != "leader":
            continue
        first = leaders.setdefault(status.term, status.member)
        if first != status.member and (status.term, status.member) not in reported:
            reported.add((status.term, status.member))
            text = f"{first} and {status.member} both led in term {status.term}"
            findings.add(Kind.TWO_LEADERS, text)


def _add(findings: Findings, kind: Kind, text: str, read: Operation, *others: Operation) -> None:
    text = f"{text}, according to the member list read at {read.node or 'a member'}"
    findings.add(kind, text, tuple(one.id for one in (read, *others)))
