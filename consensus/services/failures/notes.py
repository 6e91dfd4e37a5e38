"""What a data directory records about commands that its member could not apply.

``failures.json`` is synced. It holds the member's votes and the verdicts, so that a replay of the
log ends in the same state. ``applying.json`` is not synced. It names the commands at which the
member has stopped, even if one of them has killed the process.
"""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Any, Final

import attrs

from consensus.errors import ConfigError, StorageError
from consensus.services.failures.votes import NO_EFFECT, Verdict
from consensus.storage.directory import IDENTITY
from consensus.storage.durable import lock_file, unlock_file
from consensus.storage.json_file import JsonFile

FILE: Final = JsonFile(
    "failures.json",
    remedy="Without it, this member could apply a command that the group has skipped. Remove the "
    "file, start the member and rebuild it",
)
FORMAT: Final = 1
APPLYING_FILE: Final = JsonFile("applying.json", is_synced=False)
OLD_NOTES_MAX: Final = 100
"""How many notes to keep for commands that are in a snapshot, to recognize repeated votes."""

SKIP_WARNING: Final = (
    "the command may have been acknowledged. Its effect is lost, and members that have applied it "
    "take the state of the others"
)


@attrs.define
class Note:
    """What this member knows about one command.

    Args:
        voted: the member may have voted ``FAILED`` or ``ABSTAINED``, so it must await the verdict.
        effect, result: of the failed attempt; the result is None if there was none. After the
            verdict ``FAILED``, a member without an attempt has the result of another member.
        skips: the number of the operator's latest request to skip it: 1 for the first, or 0.
    """

    voted: bool = False
    effect: str = NO_EFFECT
    result: dict[str, Any] | None = None
    skips: int = 0
    verdict: Verdict | None = None


@attrs.define
class Notes:
    """The content of ``failures.json``.

    Args:
        by_index: the note about each command.
        applied_max: if set, this member has never acknowledged a command after this index.
    """

    by_index: dict[int, Note] = attrs.Factory(dict)
    applied_max: int | None = None

    @classmethod
    def read(cls, directory: Path | None) -> Notes:
        """Return the notes of a directory; raise ``StorageError`` if they cannot be read."""

        def parse(stored: dict[str, Any]) -> Notes:
            if stored["format"] != FORMAT:
                raise StorageError(f"{directory}/{FILE.name} needs a later release of Raftyard")
            notes = {int(index): _note(**fields) for index, fields in stored["by_index"].items()}
            return cls(notes, stored["applied_max"])

        return FILE.read(directory, parse) or cls()

    def content(self) -> dict[str, Any]:
        """Return a copy as JSON values, for ``FILE.write``."""
        return {"format": FORMAT, **attrs.asdict(self)}

    def request_skip(self, index: int, skips: int = 0) -> None:
        """Record a request to skip a command that is known to have been skipped ``skips`` times."""
        note = self.by_index.setdefault(index, Note())
        note.skips = max(skips, note.verdict.skips if note.verdict else 0) + 1

    def forget_before(self, index: int) -> None:
        """Remove the notes about commands before ``index``, except the last ``OLD_NOTES_MAX``."""
        for old in sorted(each for each in self.by_index if each < index)[:-OLD_NOTES_MAX]:
            del self.by_index[old]


def _note(verdict: dict[str, Any] | None, **fields: Any) -> Note:
    return Note(verdict=None if verdict is None else Verdict(**verdict), **fields)


def read_applying(directory: Path | None) -> range:
    """Return the commands that the member was applying, or was paused at, when it last stopped."""
    return APPLYING_FILE.read(directory, lambda ends: range(ends[0], ends[1] + 1)) or range(0)


def write_applying(directory: Path | None, indexes: range) -> None:
    """Record the commands that are being applied. Errors are ignored: it is only a hint."""
    if directory is not None:
        with contextlib.suppress(OSError):
            if indexes:
                APPLYING_FILE.write(directory, [indexes[0], indexes[-1]])
            else:
                (directory / APPLYING_FILE.name).unlink()


def stopped_at(directory: Path | str) -> int:
    """Return the index of the command at which the member of a data directory has stopped.

    Raises:
        ConfigError: the directory does not record a single command.
    """
    indexes = read_applying(Path(directory))
    if len(indexes) == 1:
        return indexes[0]
    found = f"one of the commands {indexes[0]} to {indexes[-1]}" if indexes else "no command"
    raise ConfigError(
        f"{directory} records that its member has stopped at {found}. Start the member once more: "
        "if a command stops it again, it records that command"
    )


def skip_entry(directory: Path | str, index: int, *, force: bool = False) -> None:
    """Let a stopped member skip the command at ``index`` when it starts again.

    The member pauses before the command, and asks the group to skip it. Do this in the directory
    of each member that the command stops. The command may have been acknowledged; its effect is
    lost on all members. Nothing changes if the member has already continued after such a skip.

    Args:
        directory: the member's data directory.
        index: the index that the member's last message names.
        force: skip even if the directory does not record that this command stopped the member.

    Raises:
        ConfigError: the member has stopped at another command, or at none.
        StorageError: the member runs, or the directory cannot be used.
    """
    directory = Path(directory)
    if not any((directory / name).exists() for name in ("lock", IDENTITY)):
        raise StorageError(f"{directory} is not the data directory of a member")
    try:
        advice = "stop that member, or send the request to its client port"
        lock = lock_file(directory / "lock", subject=str(directory), advice=advice)
        try:
            notes = Notes.read(directory)
            verdict = notes.by_index.get(index, Note()).verdict
            if verdict and verdict.skips and read_applying(directory) != range(index, index + 1):
                return
            if not force and (recorded := stopped_at(directory)) != index:
                raise ConfigError(f"{directory} has stopped at index {recorded}, not at {index}")
            notes.request_skip(index)
            FILE.write(directory, notes.content())
        finally:
            unlock_file(lock)
    except OSError as error:
        raise StorageError(f"data directory {directory} cannot be used: {error}") from None
