"""Finds the calls whose results change when a repair skips earlier commands.

The log has no results, so a second replay without the skip computes them. That replay has a process
of its own, because a command may be skipped for the very reason that it hangs or ends the process.
"""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from consensus.backup.entries import LoggedCommand
from consensus.backup.replay import Replay
from consensus.backup.untagged import loads_untagged
from consensus.errors import ConsensusError, Halted
from consensus.hosting.program.child import run_in_child
from consensus.hosting.program.loading import load_machines
from consensus.machines.outcomes.errors import EXCEPTION_KEY
from consensus.machines.outcomes.results import ErrorResult, dump_result
from consensus.problems import cause_of
from consensus.statemachine import StateMachine
from consensus.types import Entry

_ADDRESS: Final = re.compile(r" at 0x[0-9a-fA-F]+")


class ChangedResult(NamedTuple):
    """A call, with its results without and with the skip."""

    command: LoggedCommand
    before: str
    after: str


class RecordingReplay(Replay[StateMachine]):
    """A replay that keeps the ``results`` as text, by index."""

    def __init__(self, machine: StateMachine, **options: Any) -> None:
        self.results: dict[int, str] = {}
        super().__init__(machine, **options)

    def _apply(self, entries: list[Entry]) -> list[Any]:
        results = super()._apply(entries)
        for entry, result in zip(entries, results, strict=True):
            self.results[entry.index] = self._text_of(result)
        return results

    def _text_of(self, result: Any) -> str:
        if type(result) is ErrorResult:
            return json.dumps({key: result[key] for key in result.keys() - {EXCEPTION_KEY}})
        for adapter in self._node.group.router.with_methods.values():
            if (text := dump_result(result, adapter.table.codec)) is not None:
                return text
        return _ADDRESS.sub("", repr(result))

    def changes_from(self, original: dict[int, str]) -> list[ChangedResult]:
        """Return the calls after the first skipped command that have other results here."""
        changes = []
        for entry in self._history.entries[min(self._skip) - self._history.base_index :]:
            before = original.get(entry.index)
            after = self.results.get(entry.index)
            if before is None or after is None or before == after or entry.index in self._skip:
                continue
            command = self._describer.describe(entry)
            if command.kind in ("call", "repeat", "data"):
                changes.append(ChangedResult(command, _readable(before), _readable(after)))
        return changes


def _readable(text: str) -> str:
    try:
        return json.dumps(loads_untagged(text), ensure_ascii=False)
    except ValueError:
        return text


def results_without_skip(
    machines: Sequence[str], options: dict[str, Any], timeout_s: float
) -> dict[int, str]:
    """Return the results of the replay with these ``options``, except for their "skip".

    Raises:
        Halted: that replay does not reach its end.
    """
    # Both replays begin with the same stored state.
    rerun_from = min({*options["skip"], options["rerun_from"]} - {None})
    request = {**options, "skip": [], "rerun_from": rerun_from}
    start = partial(subprocess.Popen, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        results = run_in_child(partial(_replay, machines, request), timeout_s, start)
    except subprocess.TimeoutExpired:
        raise Halted(f"the replay does not end within {timeout_s:.0f} s") from None
    except subprocess.CalledProcessError:
        raise Halted("the process of the replay ends early") from None
    if isinstance(results, str):
        raise Halted(results)
    return results


def _replay(
    machines: Sequence[str], options: dict[str, Any], directory: Path
) -> dict[int, str] | str:
    """Return the results, or why the replay has failed."""
    try:
        with RecordingReplay(load_machines(machines, directory / "machines"), **options) as replay:
            return replay.results
    except ConsensusError as error:
        return cause_of(error)  # its remedy would be the skip
