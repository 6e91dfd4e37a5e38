"""What a member stores about a divergence: ``divergence.json``, and the copies of its state.

A member that has never seen a divergence has neither.
"""

from __future__ import annotations

import itertools
from pathlib import Path
from typing import Any, Final, NamedTuple

from consensus.runtime.system.file_errors import directory_errors
from consensus.runtime.system.files import matching_files
from consensus.services.reports.standing import Split, Trust
from consensus.storage.json_file import JsonFile

FILE: Final = JsonFile("divergence.json", "Delete the file, start the member and rebuild it")
FORMAT: Final = 1


class DivergenceRecord(NamedTuple):
    """The content of the file.

    Args:
        trust, split, needs_copy: see ``Standing``.
        stopped_index: the member has told callers nothing about the commands after this index.
        cause, part: why it is stopped, and the name of the part that differs.
        rebuilt_ms: the wall-clock time at which it last replaced a state that differed, or 0.
    """

    trust: Trust = Trust.TRUSTED
    split: Split = Split()
    needs_copy: bool = False
    stopped_index: int = 0
    cause: str = ""
    part: str = ""
    rebuilt_ms: int = 0

    def to_json(self) -> dict[str, Any]:
        return {"format": FORMAT, **self._asdict(), "split": self.split._asdict()}

    @classmethod
    def from_json(cls, stored: dict[str, Any]) -> DivergenceRecord:
        if stored["format"] != FORMAT:
            raise ValueError(f"format {stored['format']} needs a later release of Raftyard")
        record = cls(**{name: stored[name] for name in cls._fields})
        split = Split.from_fields([stored["split"][name] for name in Split._fields])
        return record._replace(trust=Trust(record.trust), split=split)


def kept_copies(directory: Path) -> list[Path]:
    """Return the copies in a data directory."""
    with directory_errors(directory):
        return sorted(matching_files(directory.absolute(), "diverged-*.backup"))


def new_copy(directory: Path, index: int) -> Path:
    """Return an unused path for a copy. In an idle group, several can be of one index."""
    paths = (directory.absolute() / f"diverged-{index}-{n}.backup" for n in itertools.count(1))
    return next(path for path in paths if not path.exists())
