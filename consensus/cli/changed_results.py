"""Finds the calls whose results change when a repair skips or reruns commands.

The log has no results, so a second replay without the repair computes them. It has a process of its
own, because it may import another release of the same modules, and because a command may be skipped
for the very reason that it hangs or ends the process. If the code that ran the commands is not at
hand, their results are unknown, and any call that raises an exception now may have succeeded then.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from consensus.backup.entries import LoggedCommand
from consensus.backup.replay import Replay
from consensus.backup.untagged import loads_untagged
from consensus.errors import ConsensusError, Halted
from consensus.hosting.deployment.child import run_in_child
from consensus.hosting.deployment.loading import load_stored_machines
from consensus.machines.outcomes.errors import EXCEPTION_KEY
from consensus.machines.outcomes.results import ErrorResult, dump_result
from consensus.machines.state.machine_record import MachineRecord
from consensus.problems import cause_of
from consensus.statemachine import StateMachine
from consensus.types import Entry

UNKNOWN: Final = "unknown"
_ADDRESS: Final = re.compile(r" at 0x[0-9a-fA-F]+")


class ChangedResult(NamedTuple):
    """A call, with its results before and after the repair."""

    command: LoggedCommand
    before: str
    after: str


class RecordingReplay(Replay[StateMachine]):
    """A replay that keeps the ``results`` as text by index, and which calls have ``raised``."""

    def __init__(self, machine: StateMachine, **options: Any) -> None:
        self.results: dict[int, str] = {}
        self.raised: set[int] = set()
        super().__init__(machine, **options)

    def _apply(self, entries: list[Entry]) -> list[Any]:
        results = super()._apply(entries)
        for entry, result in zip(entries, results, strict=True):
            self.results[entry.index] = self._text_of(result)
            if type(result) is ErrorResult:
                self.raised.add(entry.index)
        return results

    def _text_of(self, result: Any) -> str:
        if type(result) is ErrorResult:
            return json.dumps({key: result[key] for key in result.keys() - {EXCEPTION_KEY}})
        for adapter in self._node.group.router.with_methods.values():
            if (text := dump_result(result, adapter.table.codec)) is not None:
                return text
        return _ADDRESS.sub("", repr(result))

    def changes_from(self, original: dict[int, str], first_index: int) -> list[ChangedResult]:
        """Return the calls from ``first_index`` on that have other results here."""
        changes = []
        for entry in self._history.entries:
            before = original.get(entry.index) if entry.index >= first_index else None
            after = self.results.get(entry.index)
            if before is None or after is None or before == after or entry.index in self._skip:
                continue
            command = self._describer.describe(entry)
            was_voided = before == UNKNOWN and command.verdict in ("dropped", "skipped")
            if command.kind in ("call", "repeat", "data") and not was_voided:
                changes.append(ChangedResult(command, _readable(before), _readable(after)))
        return changes

    def program_warning(self, first_index: int) -> str:
        """Return why this may not be the program that ran the commands from an index on, or ""."""
        return self._programs.warning(first_index - 1, self.index)


def load_program(names: Sequence[str], options: dict[str, Any], temporary: Path) -> StateMachine:
    """Return the machine for a replay with these ``options``."""
    record = MachineRecord(options["directory"])
    return load_stored_machines(names, temporary, record, options["skip_calls"])


def first_changed(options: dict[str, Any]) -> int:
    """Return the first index that a replay with these ``options`` skips or reruns."""
    return int(min({*options["skip"], options["rerun_from"]} - {None}))


def _readable(text: str) -> str:
    try:
        return json.dumps(loads_untagged(text), ensure_ascii=False)
    except ValueError:
        return text


def original_results(
    machines: Sequence[str], options: dict[str, Any], old_code: Path | None, timeout_s: float
) -> dict[int, str]:
    """Return the results of the replay with these ``options``, except for their "skip".

    ``old_code`` is the directory from which that replay imports the program.

    Raises:
        Halted: that replay does not reach its end.
    """
    # Both replays begin with the same stored state.
    request = {**options, "skip": [], "rerun_from": first_changed(options)}
    start = partial(subprocess.Popen, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        results = run_in_child(partial(_replay, machines, request, old_code), timeout_s, start)
    except subprocess.TimeoutExpired:
        raise Halted(f"the replay does not end within {timeout_s:.0f} s") from None
    except subprocess.CalledProcessError:
        raise Halted("the process of the replay ends early") from None
    if isinstance(results, str):
        raise Halted(results)
    return results


def _replay(
    machines: Sequence[str], options: dict[str, Any], old_code: Path | None, directory: Path
) -> dict[int, str] | str:
    """Return the results, or why the replay has failed."""
    if old_code is not None:
        sys.path[:0] = str(old_code), os.getcwd()  # otherwise the loader puts the latter first
    try:
        machine = load_program(machines, options, directory / "machines")
        with RecordingReplay(machine, **options) as replay:
            if old_code is not None and (warning := replay.program_warning(options["rerun_from"])):
                return f"{old_code} may not have the code that ran them: {warning}"
            return replay.results
    except ConsensusError as error:
        return cause_of(error)  # its remedy would be the skip
