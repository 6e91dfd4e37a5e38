"""Checks the present source of a machine, in a process of its own, before a member runs it."""

from __future__ import annotations

import contextlib
import os
import traceback
from collections.abc import Sequence
from pathlib import Path

from consensus.backup.history import StoredHistory, read_history
from consensus.backup.replay import Replay
from consensus.console.sources import Stamp, record_sources, stamp_of
from consensus.errors import ConsensusError, StorageError
from consensus.hosting.deployment.compatibility import check_against, check_start
from consensus.hosting.deployment.loading import load_machine
from consensus.machines.fixes import override_label
from consensus.member.durable import read_checkpoint
from consensus.statemachine import StateMachine


def check_source(
    name: str, backup: Path, directories: Sequence[Path], scratch: Path, *, extracts: bool
) -> tuple[str, str, dict[str, Stamp]]:
    """Return why the members cannot take the source, a note for the user, and the imported files.

    The check uses ``backup`` if it exists, and else the newest data directory. ``extracts`` writes
    that backup from the newest directory, whose member must have stopped.
    """
    sources: dict[str, Stamp] = {}
    record_sources(sources.setdefault)
    override_label("next")  # no member has it, so the rules of a switch apply
    refusal = note = ""
    try:
        machine = load_machine(name, scratch / "machine")
        if extracts:
            note = _extract(machine, _newest(directories), backup)
        elif backup.exists():
            check_against(machine, backup, ())
        elif history := _newest(directories):
            check_start(machine, history.directory, (), 0)
    except BaseException as error:
        refusal = _describe(error, sources)
        # The remedy may be a module that does not exist yet.
        sources |= {each: stamp_of(each) for each in map(os.path.dirname, [*sources])}
    return refusal, note, sources


def _newest(directories: Sequence[Path]) -> StoredHistory | None:
    """Return the most up-to-date log, as Raft compares logs. It has all acknowledged commands."""
    histories = []
    for directory in directories:
        with contextlib.suppress(ConsensusError):
            histories.append(read_history(directory))
    return max(histories, key=_progress, default=None)


def _progress(history: StoredHistory) -> tuple[int, int, int]:
    saved = [snapshot.position for snapshot in history.snapshots]
    if checkpoint := read_checkpoint(history.directory):
        saved.append(checkpoint.position)
    terms = [position.term for position in saved] + [entry.term for entry in history.entries[-1:]]
    saved_index = max((position.index for position in saved), default=0)
    return max(terms, default=0), history.last_index, saved_index


def _extract(machine: StateMachine, history: StoredHistory | None, backup: Path) -> str:
    """Save the state at the end of a log. Return which commands had to run again for that."""
    if history is None:
        raise StorageError("the data of no member can be read")
    # This allows the commands of old sources to run, but only those after the saved state.
    rerun_from = history.last_index + 1
    with Replay(machine, history.directory, uncommitted=True, rerun_from=rerun_from) as replay:
        replay.save(backup)
        if replay.first_index == replay.index:
            return ""
        return (
            f"No member had saved the newest state, so the commands from index "
            f"{replay.first_index + 1} on have run again with the new source."
        )


def _describe(error: BaseException, sources: dict[str, Stamp]) -> str:
    """Return Python's report of an error in the program, with the program's frames only."""
    cause = (error.__context__ or error) if isinstance(error, ConsensusError) else error
    frames = [
        each for each in traceback.extract_tb(cause.__traceback__) if each.filename in sources
    ]
    if isinstance(error, ConsensusError) and not (frames or isinstance(cause, SyntaxError)):
        return str(error)
    lines = [*traceback.format_list(frames), *traceback.format_exception_only(cause)]
    if isinstance(cause, ModuleNotFoundError) and cause is not error:
        lines[-1] = str(error)  # it names the environment
    return "".join(lines).rstrip()
