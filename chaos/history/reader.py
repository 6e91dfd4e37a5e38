"""Reads a history file."""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final

import attrs

from chaos.history.format import (
    FORMAT_VERSION,
    INTERRUPTED,
    AvailabilityEvent,
    Compaction,
    FaultEvent,
    History,
    HistoryError,
    MemberState,
    Notice,
    Operation,
    Outcome,
    SeenEvent,
    Service,
    StatusEvent,
    Watcher,
    WatchEvent,
)
from consensus.runtime.user_files import text_lines

_REFUSABLE: Final = ("promote", "compact", "revoke")
"""Version 1 does not mark refusals. A correct store may refuse all operations of these kinds."""


def read_history(path: Path) -> History:
    """Read a history file.

    Raises:
        HistoryError: the file cannot be read, or a line is invalid.
    """
    try:
        with path.open("rb") as file:
            return parse_history(text_lines(file), str(path))
    except OSError as error:
        raise HistoryError(f"cannot read {path}: {error.strerror}") from error


def parse_history(lines: Iterable[str], source: str = "history") -> History:
    """Build a history from its lines."""
    history = History()
    pending: dict[int, Operation] = {}
    for number, text in enumerate(lines, start=1):
        if not text.strip():
            continue
        try:
            _add_line(history, pending, json.loads(text), first=not history.header)
        except HistoryError as error:
            raise HistoryError(f"{source}, line {number}: {error}") from error
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise HistoryError(
                f"{source}, line {number}: not a history line ({type(error).__name__}: {error})"
            ) from error
    if not history.header:
        raise HistoryError(f"{source} is empty: the first line should be a header")
    for operation in pending.values():
        operation.error = INTERRUPTED
    return history


def _add_line(
    history: History, pending: dict[int, Operation], line: dict[str, Any], first: bool
) -> None:
    e = line["e"]
    if first != (e == "header"):
        raise HistoryError("the header should be the first line, and only that")
    match e:
        case "header":
            if line["version"] not in range(1, FORMAT_VERSION + 1):
                raise HistoryError(
                    f"format version {line['version']!r}; this program reads 1 to {FORMAT_VERSION}"
                )
            history.header = line
        case "invoke":
            operation = Operation(line["i"], line["p"], line["f"], line["k"], line["t"])
            operation.value = line.get("v")
            operation.expected = line.get("expected")
            operation.expected_value = line.get("expected_value")
            operation.input = line.get("in")
            pending[operation.id] = operation
            history.operations.append(operation)
        case "ok" | "fail" | "info":
            _complete(pending, line, history.header["version"])
        case "watch":
            events = history.watches.setdefault(line["w"], [])
            events.extend(WatchEvent(line["rev"], key, value) for key, value in line["events"])
        case "watcher":
            watcher = Watcher(line["i"], line["node"], line["k"], line["prefix"], line["start"])
            watcher.prev_kv, watcher.skip = line["prev_kv"], tuple(line["skip"])
            watcher.resumes = line["resumes"]
            history.watchers[watcher.id] = watcher
        case "notice":
            _add_response(history, line)
        case "state":
            state = MemberState(line["member"], line["position"], line["hash"], line["compact"])
            parts, problems = dict(line.get("parts", {})), tuple(line.get("problems", ()))
            history.states.append(attrs.evolve(state, parts=parts, problems=problems))
        case "fault":
            target = tuple(line["target"])
            optional = line.get("evidence", ""), line.get("effective", True), line.get("n", 0)
            fault = FaultEvent(line["t"], line["kind"], line["phase"], target, *optional)
            history.faults.append(fault)
        case "available":
            history.availability.append(_availability(line))
        case "compaction":
            history.administered.append(Compaction(line["i"], line["rev"], line["t"]))
        case "compacted":
            found = [one for one in history.administered if one.id == line["of"]]
            if not found:
                raise HistoryError(f"there is no compaction {line['of']}")
            found[0].end = line["t"]
        case "status":
            status = StatusEvent(line["t"], line["node"], line["role"], line.get("term", 0))
            history.statuses.append(status)
        case "footer":
            history.footer = line
        case _:
            raise HistoryError(f"unknown event {e!r}")


def _availability(line: dict[str, Any]) -> AvailabilityEvent:
    missing = {member: (Service(name), error) for member, (name, error) in line["missing"].items()}
    served = tuple(line["served"])
    return AvailabilityEvent(line["when"], served, line["seconds"], line["limit_s"], missing)


def _add_response(history: History, line: dict[str, Any]) -> None:
    watcher = history.watchers.get(line["w"])
    if watcher is None:
        raise HistoryError(f"there is no watcher {line['w']}")
    events = tuple(
        SeenEvent(key, value, revision, create, version, tuple(previous) if previous else None)
        for key, value, revision, create, version, previous in line["events"]
    )
    watcher.notices.append(
        Notice(line["t"], line["kind"], line["rev"], events, line.get("compact", 0))
    )


def _complete(pending: dict[int, Operation], line: dict[str, Any], version: int) -> None:
    operation = pending.pop(line["op"], None)
    if operation is None:
        raise HistoryError(f"operation {line['op']} was not invoked, or is already completed")
    operation.outcome = Outcome(line["e"])
    operation.node = line.get("node", "")
    operation.error = line.get("err", "")
    if operation.outcome is not Outcome.UNKNOWN:
        operation.end = line["t"]
    if operation.outcome is Outcome.OK:
        operation.revision = line["rev"]
        operation.seen = line.get("v")
        operation.seen_revision = line.get("mod", 0)
        operation.applied = line.get("applied", False)
    operation.output = line.get("out")
    operation.encoded_output = line.get("encoded", "")
    operation.traceback = line.get("traceback", "")
    operation.refused = line.get("refused", False)
    if version == 1 and operation.outcome is Outcome.FAIL and not operation.is_call:
        operation.refused = operation.f in _REFUSABLE
