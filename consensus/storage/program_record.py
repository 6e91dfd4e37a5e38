"""``programs.json``: which program has applied which part of a member's log.

No member needs the file to apply its log with the program that wrote that log. Replays, ``raftyard
log``, the retention of snapshots and a member that starts with a new label read it.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final, NamedTuple

import attrs

from consensus.storage.json_file import JsonFile

FILE: Final = JsonFile("programs.json")
ITEMS_MAX: Final = 200
"""The number of periods, and of states of switches, that the file keeps."""

Digests = dict[str, str]
"""The hashes of a program's aspects, such as its label. An aspect may be unknown."""

SwitchFields = tuple[str, str | None, bool, int]
"""The fields of a ``SwitchState``."""


def is_same_program(one: Digests, other: Digests) -> bool:
    """Return whether two programs agree in all aspects that are known of both."""
    return all(one[aspect] == other[aspect] for aspect in one.keys() & other.keys())


class Period(NamedTuple):
    """A program, and the index of the stored state with which it has begun."""

    after_index: int
    program: Digests


class PreparationNote(NamedTuple):
    """A member has started with ``auto_switch`` and a label that its group does not have.

    Args:
        label, program: the label and a hash of the member's program.
        group_label: the group's label at the first such start.
        began_index: the group's commit index at the beginning of the preparation. It is None after
            a clean stop, so that the next run prepares anew.
    """

    label: str
    program: str
    group_label: str
    began_index: int | None


@attrs.frozen
class ProgramRecord:
    """The content of the file.

    Args:
        periods: the programs, the oldest first.
        complete_after: changes of the program before this index may be missing.
        switches: the state of the switch from each index on; None if the member does not know it.
        preparation: the files of releases before 0.8 have none.
        computed_labels: the labels that ``source_label`` has given this member's programs. Files
            of releases before 0.9 have neither this field nor the following ones.
        had_auto_switch: whether the program of the last period had ``auto_switch``.
        release_names: the distribution and version of this member's last programs, by label.
        code, code_labels: a hash of what the commands of the last program depend on, and the hashes
            of the labels under which the member has run that code. They are empty for a program
            that declares its label, and before release 0.13.
    """

    periods: tuple[Period, ...] = ()
    complete_after: int = 0
    switches: dict[int, SwitchFields | None] = attrs.Factory(dict)
    preparation: PreparationNote | None = None
    computed_labels: tuple[str, ...] = ()
    had_auto_switch: bool = False
    release_names: dict[str, str] = attrs.Factory(dict)
    code: str = ""
    code_labels: tuple[str, ...] = ()

    @property
    def last_label(self) -> str | None:
        """The hash of the last label under which the member was current; None if it never was."""
        return self.periods[-1].program.get("label") if self.periods else None

    @classmethod
    def read(cls, directory: Path | None) -> ProgramRecord:
        """Return the record of a directory. It is empty if the file is missing or damaged."""
        return FILE.read(directory, cls._parse) or cls()

    @classmethod
    def _parse(cls, stored: dict[str, Any]) -> ProgramRecord:
        if stored["format"] != 1:
            raise ValueError("it has the format of a later release")
        periods = tuple(Period(int(index), dict(program)) for index, program in stored["periods"])
        switches = {
            int(index): (str(state[0]), state[1], bool(state[2]), int(state[3])) if state else None
            for index, state in stored["switches"].items()
        }
        note = stored.get("preparation")
        preparation = PreparationNote(*note[: len(PreparationNote._fields)]) if note else None
        computed = tuple(map(str, stored.get("computed_labels", ())))
        return cls(
            periods,
            int(stored["complete_after"]),
            switches,
            preparation,
            computed,
            bool(stored.get("had_auto_switch")),
            dict(stored.get("release_names", {})),
            str(stored.get("code", "")),
            tuple(map(str, stored.get("code_labels", ()))),
        )

    def write(self, directory: Path | None) -> None:
        """Replace the file. It blocks, and raises ``OSError`` if the disk fails."""
        fields = attrs.asdict(self, recurse=False)
        for optional in (
            "computed_labels",
            "had_auto_switch",
            "release_names",
            "code",
            "code_labels",
        ):
            if not fields[optional]:
                del fields[optional]
        FILE.write(directory, {"format": 1, **fields})

    def with_program(self, program: Digests, after_index: int) -> ProgramRecord:
        """Return the record of a member that applies the log after an index with a program."""
        if self.periods and self.periods[-1].program == program:
            return self
        earlier = [period for period in self.periods if period.after_index < after_index]
        periods = (*earlier, Period(after_index, program))[-ITEMS_MAX:]
        complete_after = max(self.complete_after, periods[0].after_index)
        return attrs.evolve(self, periods=periods, complete_after=complete_after)

    def labels_with_code(self, code: str, label_hash: str) -> tuple[str, ...]:
        """Return the hashes of the labels whose commands a program may replay.

        ``label_hash`` is that of its default label. It identifies an unedited program, whose
        ``code`` can still differ, for example after an upgrade of Python.
        """
        return self.code_labels if code == self.code or label_hash in self.code_labels else ()

    def with_code(self, code: str, label_hashes: Iterable[str]) -> ProgramRecord:
        """Return the record of a member that has run this code under these labels."""
        labels = dict.fromkeys(label_hashes if code else ())
        return attrs.evolve(self, code=code, code_labels=tuple(labels)[-ITEMS_MAX:])

    def with_switch(self, state: SwitchFields | None, index: int) -> ProgramRecord:
        """Return the record in which the switch has this state from an index on."""
        earlier = [item for item in self.switches.items() if item[0] < index]
        return attrs.evolve(self, switches=dict([*earlier, (index, state)][-ITEMS_MAX:]))


def program_changes(directory: Path) -> list[int]:
    """Return the indexes of the states with which the recorded programs have begun."""
    return [period.after_index for period in ProgramRecord.read(directory).periods]


def all_programs(directory: Path | None) -> list[Digests]:
    """Return every program that has applied the group's log; none if some may be missing."""
    record = ProgramRecord.read(directory)
    return [] if record.complete_after else [period.program for period in record.periods]
