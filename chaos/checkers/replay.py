"""Every read equals the store at the read's revision, which a replay of the log computes.

A serializable read may return an old revision. A linearizable read must not return one that is
older than any answer before it started. A read of a past revision may be refused: as compacted only
if such a compaction was requested, as future only if the member may have been behind.

``read`` has ``{"prefix", "at", "serializable"}`` in ``input`` (``at`` 0: current revision) and in
``output`` ``{"kvs": [[key, value, modified], ...]}`` or ``{"error": "compacted" | "future"}``.
``compact`` has ``{"revision"}`` in ``input``. For reads of other forms only the order is checked.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from typing import Any, Final

import attrs

from chaos.checkers.realtime import check_real_time
from chaos.checkers.verdict import CheckResult, Findings, Kind
from chaos.history.format import Compaction, History, Operation, Outcome, WatchEvent

CHECKER: Final = "replay"
COMPACTED: Final = "compacted"
FUTURE: Final = "future"


@attrs.frozen(slots=True)
class Version:
    """A key from a revision on; ``value`` None means deleted."""

    revision: int
    value: str | None
    create: int
    version: int


class Replay:
    """The store at every revision of a log."""

    def __init__(self, log: Iterable[WatchEvent]) -> None:
        self.versions: dict[str, list[Version]] = {}
        self.newest = 0
        for event in log:
            known = self.versions.setdefault(event.key, [])
            before = known[-1] if known and known[-1].value is not None else None
            if event.value is None:
                known.append(Version(event.revision, None, 0, 0))
            else:
                create = before.create if before else event.revision
                number = before.version + 1 if before else 1
                known.append(Version(event.revision, event.value, create, number))
            self.newest = max(self.newest, event.revision)

    def at(self, key: str, revision: int) -> Version | None:
        """Return a key at a revision, None if it did not exist."""
        known = self.versions.get(key, [])
        position = bisect_right(known, revision, key=lambda version: version.revision) - 1
        found = known[position] if position >= 0 else None
        return found if found is not None and found.value is not None else None

    def range(self, prefix: str, revision: int) -> dict[str, Version]:
        found = {key: self.at(key, revision) for key in self.versions if key.startswith(prefix)}
        return {key: version for key, version in found.items() if version is not None}


def check_replay(history: History) -> CheckResult:
    """Check all reads; ``unknown`` without a log."""
    findings = Findings()
    log = history.log
    if log is None:
        return findings.undecided(CHECKER, "no member returned a complete log")
    replay = Replay(log)
    compactions = history.compactions
    ordered = []
    for operation in history.operations:
        if operation.outcome is not Outcome.OK:
            continue
        request = operation.input if isinstance(operation.input, dict) else {}
        if operation.f == "read" and "prefix" in request:
            if "error" in operation.output:
                _check_refusal(operation, compactions, findings)
            else:
                _check_read(operation, replay, findings)
                _check_compacted(operation, compactions, findings)
        if operation.may_write:
            in_order = operation.f != "compact" and (operation.f != "cas" or operation.applied)
        else:
            in_order = not request.get("serializable")
        if in_order and operation.revision:
            ordered.append(operation)
    check_real_time(ordered, findings)
    return findings.result(CHECKER)


def _check_read(read: Operation, replay: Replay, findings: Findings) -> None:
    at = read.input["at"] or read.revision
    answer = f"read {read.id} of {read.node} at revision {at} returned "
    if max(at, read.revision) > replay.newest and read.output["kvs"]:
        text = f"{answer}keys, but the newest revision is {replay.newest}"
        findings.add(Kind.WRONG_READ, text, (read.id,), at)
        return
    expected = {
        key: (version.value, version.revision)
        for key, version in replay.range(read.input["prefix"], at).items()
    }
    found = {key: (value, modified) for key, value, modified in read.output["kvs"]}
    if found != expected:
        key = min(key for key in {*found, *expected} if found.get(key) != expected.get(key))
        text = (
            f"{answer}{key}={_describe(found.get(key))} instead of {_describe(expected.get(key))}"
        )
        findings.add(Kind.WRONG_READ, text, (read.id,), at)


def _check_refusal(read: Operation, compactions: Sequence[Compaction], findings: Findings) -> None:
    at = read.input["at"]
    if read.output["error"] == COMPACTED:
        if any(one.start <= read.last_time and one.revision > at for one in compactions):
            return
        reason = "compacted, but no such compaction had been requested"
    elif at <= read.input.get("known", 0) and not read.input["serializable"]:
        reason = f"future, but its client already knew revision {read.input['known']}"
    else:
        return
    text = f"read {read.id} of revision {at} was refused as {reason}"
    findings.add(Kind.WRONG_REFUSAL, text, (read.id,), at)


def _check_compacted(
    read: Operation, compactions: Sequence[Compaction], findings: Findings
) -> None:
    """Check that a linearizable read does not return a revision compacted before it started."""
    at = read.input["at"]
    if not at or read.input["serializable"]:
        return
    for compaction in compactions:
        ended = compaction.end is not None and compaction.end < read.start
        if ended and compaction.revision > at:
            text = (
                f"read {read.id} of revision {at} was answered, although compaction "
                f"{compaction.id} to {compaction.revision} had ended before it started"
            )
            findings.add(Kind.WRONG_READ, text, (read.id,), at)
            return


def _describe(version: Any) -> str:
    return "nothing" if version is None else f"{version[0]!r} (modified at {version[1]})"
