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
    VIOLATED = "violated"
    UNKNOWN = "unknown"
    INVALID = "invalid"

    @property
    def label(self) -> str:
        """The verdict in reports; JSON has the value."""
        return self.value if self in (Verdict.OK, Verdict.VIOLATED) else "inconclusive"


_SEVERITY: Final = (Verdict.VIOLATED, Verdict.INVALID, Verdict.UNKNOWN, Verdict.OK)


def worst(verdicts: Iterable[Verdict]) -> Verdict:
    """Return the most severe verdict: violated, invalid, unknown, ok."""
    return min(verdicts, key=_SEVERITY.index, default=Verdict.OK)


class Kind(enum.Enum):
    """Kinds of findings; reports show the value."""

    STALE_READ = "stale read"
    WRONG_READ = "read does not match its revision"
    READ_OF_NOTHING = "read of a value that was never written"
    REVISION_NOT_INCREASING = "revisions of writes do not increase"
    DUPLICATE_REVISION = "two writes have the same revision"
    MOVED_WRITE = "acknowledged write was stored at another revision"
    LOST_WRITE = "acknowledged write is lost"
    FAILED_WRITE_APPLIED = "write that was reported as failed was applied"
    CAS_WRONGLY_APPLIED = "compare-and-set was applied although the comparison was false"
    CAS_WRONGLY_REFUSED = "compare-and-set was refused although the comparison was true"
    REVISION_GAP = "revisions are missing"
    UNEXPLAINED_EVENT = "event of a write that no client sent"
    MEMBERS_DISAGREE = "members store different data"
    NOT_LINEARIZABLE = "no order of the operations explains their results"
    G0 = "G0: cycle of transactions that overwrite each other"
    G1A = "G1a: a read returned data of an aborted transaction"
    G1B = "G1b: a read returned an intermediate state of a transaction"
    G1C = "G1c: cycle of transactions that read each other's writes"
    G_SINGLE = "G-single: dependency cycle in which one read missed a write"
    G2 = "G2: dependency cycle in which several reads missed writes"
    INCOMPATIBLE_ORDER = "two reads returned different orders of one list"
    INTERNAL = "a transaction did not read its own writes"
    DUPLICATE_ELEMENT = "an element occurs twice"
    LOST_ELEMENT = "acknowledged element is lost"
    WRONG_TOTAL = "the sum of all accounts is wrong"
    APPLIED_TWICE = "a command was applied more than once"
    RECEIVED_TWICE = "an item was returned twice"
    LOST_ITEM = "acknowledged item was never returned"
    OUT_OF_ORDER = "items are out of order"
    WRONGLY_EMPTY = "the queue was reported as empty although it had an item"
    WATCH_ORDER = "watch events are out of order"
    WATCH_DUPLICATE = "watch event was sent twice"
    WATCH_SPLIT = "watch events of one revision were sent separately"
    WATCH_GAP = "watch event is missing"
    WATCH_TOO_OLD = "watch event is older than the start of the watch"
    WATCH_FILTER = "watch event was not asked for"
    WATCH_WRONG_EVENT = "watch event differs from the log"
    WATCH_PREVIOUS = "watch event has a wrong version or previous value"
    WATCH_BOOKMARK = "watch progress was reported too early"
    WATCH_CANCELED = "watch was cancelled without a reason"
    LEASE_EARLY = "a lease expired although it was kept alive"
    LEASE_LATE = "a lease did not expire in time"
    LEASE_REVIVED = "a lease existed again after it had expired"
    LEASE_PARTIAL = "keys of one lease were deleted at different revisions"
    TWO_HOLDERS = "a lock has two holders"
    NOT_THE_HOLDER = "a client wrote without holding the lock"
    TOKEN_ORDER = "fencing tokens do not increase"
    WRONG_LEADER = "an observer read a wrong election winner"
    WRONG_REFUSAL = "a request was refused without a reason"
    REMOVED_SERVES = "a removed member serves clients"
    GROUP_DISAGREES = "members have different member lists"
    MEMBER_LOST = "an added member is missing from the member list"
    MEMBER_RETURNED = "a removed member is in the member list again"
    MEMBER_DEMOTED = "a voting member became a learner"
    MEMBER_IDENTITY = "a member has two ids, or an id two members"
    UNEXPLAINED_MEMBER = "the member list has a member that was never added"
    WRONGLY_PROMOTED = "a learner without the data was promoted"
    TWO_LEADERS = "two leaders in one term"
    NOT_RECOVERED = "the cluster does not serve after the faults ended"
    UNAVAILABLE = "a healthy member did not serve in time"
    LEASE_NOT_RENEWED = "a living client could not renew its lease"
    WATCH_STALLED = "a watch neither continued nor ended"
    CALL_FAILED = "a call or subscription failed in spite of its retries"
    REPORTED_PROBLEM = "a member reports a problem of its state machine"
    UNDECIDED = "the check could not decide"
    TOO_LITTLE_LOAD = "too little load to test anything"
    TOO_FEW_FAULTS = "too few faults were injected"
    FAULT_WITHOUT_EFFECT = "a fault had no visible effect"
    BROKEN_HISTORY = "the history is not well formed"


@attrs.frozen(slots=True)
class Finding:
    """One violation: a text for people, and the ids of the operations that show it."""

    kind: Kind
    text: str
    operations: tuple[int, ...] = ()
    revision: int | None = None


@attrs.frozen(slots=True)
class CheckResult:
    """Result of one checker: ``counts`` has all findings, ``findings`` the first of each kind."""

    checker: str
    verdict: Verdict
    findings: tuple[Finding, ...] = ()
    counts: dict[Kind, int] = attrs.field(factory=dict)


class Findings:
    """Collects the findings of one check."""

    def __init__(self) -> None:
        self.counts: Counter[Kind] = Counter()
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
        """Return ``violated`` if there are violations, else ``otherwise``."""
        verdict = Verdict.VIOLATED if self.counts else otherwise
        return CheckResult(checker, verdict, tuple(self._kept), dict(self.counts))

    def undecided(self, checker: str, reason: str) -> CheckResult:
        """Return ``unknown`` with a reason, or ``violated`` if there are violations."""
        self.note(Kind.UNDECIDED, reason)
        return self.result(checker, Verdict.UNKNOWN)
