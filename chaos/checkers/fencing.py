"""Only the holder of a lock writes, and only the winner of an election is observed.

Two clients may believe at the same time that they hold a lock, because a client can be paused for
longer than its lease. So the check uses revisions: at each revision the lock belongs to the
contender whose key was created first; its creation revision is the fencing token. A lock without
fencing fails this check as soon as a holder is paused.

========= ============================= ======================================
operation ``input``                     ``output``
========= ============================= ======================================
acquire   ``{"name"}``                  ``{"key", "token"}``
write     ``{"name", "key", "token"}``  ``{"applied"}``
read      ``{"name"}``                  ``{"key", "token", "value"}`` or null
========= ============================= ======================================

Contenders' keys are ``NAME/...``.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import Final

from chaos.checkers.realtime import latest_before
from chaos.checkers.replay import Replay
from chaos.checkers.verdict import CheckResult, Findings, Kind
from chaos.history.format import History, Operation, Outcome, WatchEvent

CHECKER: Final = "fencing"

Holder = tuple[str, int]
"""Key and fencing token."""


class Holders:
    """The holder of a lock at each revision."""

    def __init__(self, log: Sequence[WatchEvent], name: str) -> None:
        self._revisions = [0]
        self._holders: list[Holder | None] = [None]
        created: dict[str, int] = {}
        for event in log:
            if not event.key.startswith(f"{name}/"):
                continue
            if event.value is None:
                created.pop(event.key, None)
            else:
                created.setdefault(event.key, event.revision)
            self._revisions.append(event.revision)
            self._holders.append(min(created.items(), key=lambda item: item[1], default=None))

    def after(self, revision: int) -> Holder | None:
        """Return the holder after the changes of ``revision``."""
        return self._holders[bisect_right(self._revisions, revision) - 1]

    def before(self, revision: int) -> Holder | None:
        """Return the holder before the changes of ``revision``."""
        return self._holders[max(0, bisect_left(self._revisions, revision) - 1)]


def check_fencing(history: History) -> CheckResult:
    """Check each lock; ``unknown`` without a log, or without a write under a lock."""
    findings = Findings()
    log = history.log
    if log is None:
        return findings.undecided(CHECKER, "there is no log")
    locks: dict[str, list[Operation]] = {}
    for operation in history.operations:
        request = operation.input
        if operation.outcome is Outcome.OK and isinstance(request, dict) and "name" in request:
            locks.setdefault(request["name"], []).append(operation)
    written = False
    for name, operations in sorted(locks.items()):
        holders = Holders(log, name)
        writes = [op for op in operations if op.f == "write" and op.output["applied"]]
        written |= bool(writes)
        _check_writes(writes, holders, findings)
        _check_tokens([op for op in operations if op.f == "acquire"], findings)
        reads = [op for op in operations if op.f == "read"]
        _check_observers(reads, holders, Replay(log), findings)
    if not written:
        return findings.undecided(CHECKER, "nothing was written under a lock")
    return findings.result(CHECKER)


def _check_writes(writes: Sequence[Operation], holders: Holders, findings: Findings) -> None:
    highest: Operation | None = None
    for write in sorted(writes, key=lambda op: op.revision):
        key, token = write.input["key"], write.input["token"]
        holder = holders.before(write.revision)
        if holder != (key, token):
            held = f"{holder[0]} held it with token {holder[1]}" if holder else "nobody held it"
            text = (
                f"write {write.id} of client {write.process} was applied at revision "
                f"{write.revision} with token {token} ({key}) when {held}"
            )
            findings.add(Kind.NOT_THE_HOLDER, text, (write.id,), write.revision)
        if highest is not None and token < highest.input["token"]:
            text = (
                f"write {write.id} with token {token} was applied after write {highest.id} with "
                f"token {highest.input['token']}"
            )
            findings.add(Kind.TOKEN_ORDER, text, (highest.id, write.id), write.revision)
        if highest is None or token > highest.input["token"]:
            highest = write


def _check_tokens(acquired: Sequence[Operation], findings: Findings) -> None:
    """Check that tokens increase in real time."""
    for earlier, grant in latest_before(acquired, lambda op: int(op.output["token"])):
        if grant.output["token"] <= earlier.output["token"]:
            text = (
                f"operation {grant.id} acquired the lock with token {grant.output['token']}, after "
                f"operation {earlier.id} had acquired it with token {earlier.output['token']}"
            )
            findings.add(Kind.TOKEN_ORDER, text, (earlier.id, grant.id))


def _check_observers(
    reads: Sequence[Operation], holders: Holders, replay: Replay, findings: Findings
) -> None:
    for read in reads:
        winner = holders.after(read.revision)
        seen = (read.output["key"], read.output["token"]) if read.output else None
        text = f"read {read.id} of {read.node} at revision {read.revision} returned "
        if seen != winner:
            text += f"{seen} as the winner instead of {winner}"
        elif winner is not None:
            version = replay.at(winner[0], read.revision)
            value = version.value if version else None
            if value == read.output["value"]:
                continue
            text += f"{read.output['value']!r} as the winner's value instead of {value!r}"
        else:
            continue
        findings.add(Kind.WRONG_LEADER, text, (read.id,), read.revision)
