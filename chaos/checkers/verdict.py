"""Verdicts, and findings with their evidence.

A check that cannot decide is ``unknown``, and a run that does not test anything (too little load,
faults without effect) is ``invalid``; neither ever counts as ``ok``.
"""

from __future__ import annotations

import enum
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final

import attrs

FINDINGS_MAX: Final = 50
"""Findings of each kind that are kept; more are only counted."""


class Verdict(enum.Enum):
    """The result of a check or of a run."""

    OK = "ok"
    """The check reached a conclusion and found no violation."""
    VIOLATED = "violated"
    """The history contradicts a guarantee. The findings have the evidence."""
    UNKNOWN = "unknown"
    """The check could not decide: evidence is missing, or a search reached its limit."""
    INVALID = "invalid"
    """The run tested too little, or its history is malformed. It says nothing about the system."""

    @property
    def label(self) -> str:
        """The verdict as reports display it. JSON output uses the enum's value instead."""
        return self.value if self in (Verdict.OK, Verdict.VIOLATED) else "inconclusive"


_SEVERITY: Final = (Verdict.VIOLATED, Verdict.INVALID, Verdict.UNKNOWN, Verdict.OK)


def worst(verdicts: Iterable[Verdict]) -> Verdict:
    """Return the most severe verdict: violated, invalid, unknown, ok."""
    return min(verdicts, key=_SEVERITY.index, default=Verdict.OK)


class Kind(enum.Enum):
    """Kinds of findings; reports show the value."""

    STALE_READ = "stale read"
    """A read missed a change that was acknowledged or read before the read began."""
    WRONG_READ = "read does not match its revision"
    """A read returned data that differs from what the store held at the read's revision."""
    READ_OF_NOTHING = "read of a value that was never written"
    """A read returned a value, element or item that no recorded write explains."""
    REVISION_NOT_INCREASING = "revisions of writes do not increase"
    """A write's revision is not higher than a revision returned before the write began."""
    DUPLICATE_REVISION = "two writes have the same revision"
    """A write was acknowledged or read at a revision that belongs to another write."""
    MOVED_WRITE = "acknowledged write was stored at another revision"
    """The store's log has an acknowledged value at another revision, or under another key."""
    LOST_WRITE = "acknowledged write is lost"
    """An acknowledged write is missing from a member's log, or an addition from a counter."""
    FAILED_WRITE_APPLIED = "write that was reported as failed was applied"
    """The value of an operation with the outcome ``FAIL`` was stored or read."""
    CAS_WRONGLY_APPLIED = "compare-and-set was applied although the comparison was false"
    """A compare-and-set wrote, but the key's modification revision was not the expected one."""
    CAS_WRONGLY_REFUSED = "compare-and-set was refused although the comparison was true"
    """A compare-and-set did not write, but the key had the expected modification revision."""
    REVISION_GAP = "revisions are missing"
    """Some revisions cannot be attributed to any write, even one with an unknown outcome."""
    UNEXPLAINED_EVENT = "event of a write that no client sent"
    """A member's log has a key and value that no operation of the history sent."""
    MEMBERS_DISAGREE = "members store different data"
    """After the run, members have different logs, or different hashes at the same position."""
    NOT_LINEARIZABLE = "no order of the operations explains their results"
    """No order of the calls that is consistent with real time produces the recorded results."""
    G0 = "G0: cycle of transactions that overwrite each other"
    """The order of appends, together with real time, forms a cycle of transactions."""
    G1A = "G1a: a read returned data of an aborted transaction"
    """A transaction read an element that a failed transaction had appended."""
    G1B = "G1b: a read returned an intermediate state of a transaction"
    """A transaction read some, but not all, of another transaction's appends to a list."""
    G1C = "G1c: cycle of transactions that read each other's writes"
    """A dependency cycle in which transactions read each other's appends without missing any."""
    G_SINGLE = "G-single: dependency cycle in which one read missed a write"
    """A cycle with exactly one missed append, as in read skew, a lost update or a stale read."""
    G2 = "G2: dependency cycle in which several reads missed writes"
    """A cycle with two or more missed appends, as in write skew."""
    INCOMPATIBLE_ORDER = "two reads returned different orders of one list"
    """A read of a list is not a prefix of the longest read of that list."""
    INTERNAL = "a transaction did not read its own writes"
    """A read contradicts the earlier reads and appends of its own transaction."""
    DUPLICATE_ELEMENT = "an element occurs twice"
    """One read of a list or set returned the same element more than once."""
    LOST_ELEMENT = "acknowledged element is lost"
    """An element that was acknowledged or read is missing from the final reads of the set."""
    WRONG_TOTAL = "the sum of all accounts is wrong"
    """A read of all accounts shows a negative balance, or a total other than the initial one."""
    APPLIED_TWICE = "a command was applied more than once"
    """A counter is higher than its additions explain, or one command published two events."""
    RECEIVED_TWICE = "an item was returned twice"
    """Two pops of a queue returned the same item."""
    LOST_ITEM = "acknowledged item was never returned"
    """The queue was emptied, and neither a pop nor an unknown outcome explains a missing item."""
    OUT_OF_ORDER = "items are out of order"
    """A push or pop had an older item than another push or pop that finished before it began."""
    WRONGLY_EMPTY = "the queue was reported as empty although it had an item"
    """A pop returned nothing, but an acknowledged item was in the queue during the whole pop."""
    WATCH_ORDER = "watch events are out of order"
    """A watch or subscription received an event after a newer one."""
    WATCH_DUPLICATE = "watch event was sent twice"
    """One watch or subscription received the same event again."""
    WATCH_SPLIT = "watch events of one revision were sent separately"
    """The events of one revision arrived in more than one response."""
    WATCH_GAP = "watch event is missing"
    """A watch or subscription did not receive an event that it had asked for."""
    WATCH_TOO_OLD = "watch event is older than the start of the watch"
    """A watch received an event from before its start revision."""
    WATCH_FILTER = "watch event was not asked for"
    """A watch received an event outside its keys, or of a type that it had excluded."""
    WATCH_WRONG_EVENT = "watch event differs from the log"
    """An event has a value that was not written at its revision or by its command."""
    WATCH_PREVIOUS = "watch event has a wrong version or previous value"
    """An event's version, creation revision or previous value contradicts the log."""
    WATCH_BOOKMARK = "watch progress was reported too early"
    """A progress notification arrived before all events up to its revision."""
    WATCH_CANCELED = "watch was cancelled without a reason"
    """A watch was canceled for a compaction that nobody requested, or that did not affect it."""
    LEASE_EARLY = "a lease expired although it was kept alive"
    """A key was deleted before its lease's TTL had elapsed since a grant or renewal."""
    LEASE_LATE = "a lease did not expire in time"
    """A read returned a key more than 15 s after its lease should have expired."""
    LEASE_REVIVED = "a lease existed again after it had expired"
    """A lease was renewed, or its key was read, after that key had been deleted."""
    LEASE_PARTIAL = "keys of one lease were deleted at different revisions"
    """When a lease ended, its keys were not all deleted in the same revision."""
    TWO_HOLDERS = "a lock has two holders"
    """A client got a lock while an earlier holder could still rely on its own grant."""
    NOT_THE_HOLDER = "a client wrote without holding the lock"
    """A write was applied at a revision at which its fencing token was not the holder's."""
    TOKEN_ORDER = "fencing tokens do not increase"
    """Fencing tokens were out of order.

    Either a later holder did not get a higher token, or a write was applied after a write with a
    higher token.
    """
    WRONG_LEADER = "an observer read a wrong election winner"
    """A read returned a leader or value that the election did not have at that revision."""
    WRONG_REFUSAL = "a request was refused without a reason"
    """A revision was rejected as compacted or in the future, but the history shows otherwise."""
    REMOVED_SERVES = "a removed member serves clients"
    """A member still served clients after its removal from the group."""
    GROUP_DISAGREES = "members have different member lists"
    """After membership changes, a member does not list the expected members."""
    MEMBER_LOST = "an added member is missing from the member list"
    """A member list omits a member that was successfully added and never removed."""
    MEMBER_RETURNED = "a removed member is in the member list again"
    """A member list includes a member whose removal had already been acknowledged or observed."""
    MEMBER_DEMOTED = "a voting member became a learner"
    """A list shows a member as a learner after an earlier list showed it as a voter."""
    MEMBER_IDENTITY = "a member has two ids, or an id two members"
    """The member lists do not pair each ID with exactly one peer URL."""
    UNEXPLAINED_MEMBER = "the member list has a member that was never added"
    """A member list includes a member whose addition failed or was never requested."""
    WRONGLY_PROMOTED = "a learner without the data was promoted"
    """A learner that was never started became a voter."""
    TWO_LEADERS = "two leaders in one term"
    """Two members each reported that they were the leader of the same term."""
    NOT_RECOVERED = "the cluster does not serve after the faults ended"
    """The system did not recover after a fault.

    A member did not resume serving or answering one of the methods, or no operation succeeded.
    """
    UNAVAILABLE = "a healthy member did not serve in time"
    """A member failed to complete a linearizable read or a write within ``available_within_s``."""
    LEASE_NOT_RENEWED = "a living client could not renew its lease"
    """A member that should serve did not renew a lease within ``available_within_s``."""
    WATCH_STALLED = "a watch neither continued nor ended"
    """A member did not resume a watch in time, or a hung member kept a silent watch open."""
    CALL_FAILED = "a call or subscription failed in spite of its retries"
    """A call through a proxy, or a subscription, ended with an error or an unknown outcome."""
    REPORTED_PROBLEM = "a member reports a problem of its state machine"
    """A member's status lists a problem after the run, such as a mistake found in checking mode."""
    NOT_DEPLOYED = "the next release was not deployed"
    """A member rejected the next release or did not become ready, or the group kept its label."""
    UNDECIDED = "the check could not decide"
    """Gives the reason for the verdict ``UNKNOWN``. It is not a violation."""
    TOO_LITTLE_LOAD = "too little load to test anything"
    """Fewer operations succeeded than ``LoadFloor`` or ``min_share`` needs. The run is invalid."""
    TOO_FEW_FAULTS = "too few faults were injected"
    """Less than ``min_share`` of the planned faults were started. The run is invalid."""
    FAULT_WITHOUT_EFFECT = "a fault had no visible effect"
    """No effect of a fault was observed, or no fault started at all. The run is invalid."""
    UNTESTED_METHOD = "a method was never tested"
    """The workload called a method, but never got a result from it. The run is invalid."""
    UNANSWERED = "a method was not tested under a fault"
    """A member did not receive or did not answer any call to a method during the stated period.

    This does not affect the verdict.
    """
    MISTAKE = "a model or checker failed"
    """A model or checker raised an exception, or returned no result. The run is invalid."""
    INTERRUPTED = "the run was interrupted"
    """The history ends before the members could recover. It is not a violation."""
    BROKEN_HISTORY = "the history is not well formed"
    """The history is malformed, so the run is invalid.

    A process had two operations in progress at the same time, or a value was written twice.
    """


@attrs.frozen(slots=True)
class Finding:
    """One violation, with a description and the IDs of the operations that demonstrate it.

    Args:
        kind: the rule that was broken. Reports count findings by kind.
        text: what happened in this case, with the keys, values and members.
        operations: the ``Operation.id`` of each operation that is evidence; can be empty.
        revision: the store's revision, or the applied index, at which it happened; None if unknown.
    """

    kind: Kind
    text: str
    operations: tuple[int, ...] = ()
    revision: int | None = None


@attrs.frozen(slots=True)
class CheckResult:
    """The result of one checker.

    ``counts`` counts all findings by kind, while ``findings`` keeps only the first ones of each
    kind.

    Args:
        checker: the checker's name in reports, such as "durability".
        verdict: this checker's own verdict. ``Report.verdict`` combines the verdicts of all
            checkers.
    """

    checker: str
    verdict: Verdict
    findings: tuple[Finding, ...] = ()
    counts: dict[Kind, int] = attrs.field(factory=dict)


def mistake(checker: str, text: str) -> CheckResult:
    """Return the result of a check whose own code has failed."""
    return CheckResult(checker, Verdict.INVALID, (Finding(Kind.MISTAKE, text),), {Kind.MISTAKE: 1})


class Findings:
    """Collects the findings of one check."""

    def __init__(self) -> None:
        self.counts: Counter[Kind] = Counter()
        """The number of calls of ``add`` by kind, including findings that were not kept."""
        self._kept: list[Finding] = []

    def add(
        self, kind: Kind, text: str, operations: Sequence[int] = (), revision: int | None = None
    ) -> None:
        """Add a violation."""
        self.counts[kind] += 1
        if self.counts[kind] <= FINDINGS_MAX:
            self._kept.append(Finding(kind, text, tuple(operations), revision))

    def note(self, kind: Kind, text: str, operations: Sequence[int] = ()) -> None:
        """Add a reason why the check could not decide; it does not count as a violation."""
        if len(self._kept) < FINDINGS_MAX:
            self._kept.append(Finding(kind, text, tuple(operations)))

    def result(self, checker: str, otherwise: Verdict = Verdict.OK) -> CheckResult:
        """Return a result with the verdict ``violated``, or ``otherwise`` without violations."""
        verdict = Verdict.VIOLATED if self.counts else otherwise
        return CheckResult(checker, verdict, tuple(self._kept), dict(self.counts))

    def decided_if(self, checker: str, has_evidence: object, reason: str) -> CheckResult:
        """Return ``result`` if there is evidence or a violation, and otherwise ``undecided``."""
        if has_evidence or self.counts:
            return self.result(checker)
        return self.undecided(checker, reason)

    def undecided(self, checker: str, reason: str) -> CheckResult:
        """Return ``unknown`` with a reason, or ``violated`` if there are violations."""
        self.note(Kind.UNDECIDED, reason)
        return self.result(checker, Verdict.UNKNOWN)
