"""Writes a copy of a backup without the data that its program has deleted or dropped.

Each section of the snapshot goes to a temporary file, and is scrubbed there. A section that this
module does not know is copied unchanged.
"""

from __future__ import annotations

import contextlib
import json
import tempfile
from collections.abc import Iterator
from functools import partial
from importlib.metadata import entry_points
from pathlib import Path
from typing import Any, Final

import attrs

from consensus.backup.dropped import DroppedValues, mentioned
from consensus.backup.file import BackupReader, open_backup, storage_errors, write_backup
from consensus.backup.remnants import Remnants, described
from consensus.deployment.compatibility import CompatibilityCheck, StoredData
from consensus.errors import ConfigError, IncompatibleProgram, StorageError
from consensus.machines.adapter import adapter_of, require_machine
from consensus.machines.machine_set import MachineSet
from consensus.machines.router import PROGRAM, Router, SingleRouter
from consensus.machines.state.frames import FramedSnapshot, read_sections, used_machines
from consensus.machines.state.machine_record import MachineRecord
from consensus.services.descriptions.programs import describe_program
from consensus.statemachine import SNAPSHOT_CHUNK_BYTES_MAX, StateMachine, StateSnapshot

SCRUBBERS_GROUP: Final = "raftyard.scrubbers"
"""The group of entry points by which a package scrubs the snapshots of its machines.

Each is a function of a file with one snapshot, of the machine or None, and of a function that
scrubs attributes in the format of the codec. It rewrites the file and returns a description of each
kind of data that it has removed, or None if the snapshot has another format.
"""


@attrs.frozen
class ScrubReport:
    """The result of ``scrub_backup``, as lines of text to show to an operator.

    Args:
        removed: the kinds of data that were removed from the copy.
        kept: the places in the copy that may still contain deleted data.
    """

    removed: list[str]
    kept: list[str]


def scrub_backup(
    source: Path | str, target: Path | str, machine: StateMachine | None = None
) -> ScrubReport:
    """Copy a backup, leaving out the places where deleted data can linger.

    The copy omits stored call results, past events, free database pages and dropped values. It
    keeps pending timers, failed timers that wait for a retry, and events that a named consumer has
    not handled yet.

    Args:
        source: the backup to copy. It is not modified.
        target: the file to write. Temporary files are created in the same directory.
        machine: a new instance of the group's state machine or ``MachineSet``. It is needed to
            remove the values listed in ``__dropped__``, and for a database whose schema uses
            functions that the state machine defines.

    Raises:
        ConfigError: ``machine`` is needed but was not given, or both paths refer to the same file.
        StorageError: a file cannot be used, or the backup belongs to another state machine.
    """
    target = Path(target)
    with open_backup(source) as backup, storage_errors(f"cannot write the backup {target}"):
        if target.exists() and target.samefile(source):
            raise ConfigError("scrubbing cannot be undone: give the copy another name")
        with tempfile.TemporaryDirectory(".part", f"{target.name}.", target.parent) as directory:
            try:
                scrub = _Scrub(backup, machine)
                snapshot = scrub.run(Path(directory))
            except ValueError as error:
                raise StorageError(f"the snapshot in {source} cannot be read: {error}") from None
            write_backup(target, backup.info, snapshot.chunks())
    return scrub.report


class _SectionFile(StateSnapshot):
    def __init__(self, path: Path) -> None:
        self._path = path

    def chunks(self) -> Iterator[bytes]:
        with self._path.open("rb") as file:
            yield from iter(partial(file.read, SNAPSHOT_CHUNK_BYTES_MAX), b"")


class _Scrub:
    """One run. Machines have the names of their sections, which is "" in a snapshot without any."""

    def __init__(self, backup: BackupReader, machine: StateMachine | None) -> None:
        self._backup = backup
        self._record = MachineRecord(None, backup.info.machine)
        self._router = Router() if machine is None else self._open_router(machine)
        self._program: dict[str, Any] = {}
        self.report = ScrubReport([], [])

    def _open_router(self, machine: StateMachine) -> Router:
        require_machine(machine)
        router: Router = SingleRouter(adapter_of(machine))
        if isinstance(machine, MachineSet):
            router = Router()
            router.adapters.update(machine.router.adapters)
        # The record also lists machines that were removed. The check reports those with a state.
        router.open(self._record, frozenset(self._removed_machines()))
        findings = CompatibilityCheck(router, StoredData(snapshot=self._backup.chunks())).run()
        if errors := findings.errors():
            raise IncompatibleProgram(f"this program cannot read the backup: {errors[0]}")
        return router

    def _removed_machines(self) -> set[str]:
        if not self._record.is_set:
            return set()
        stored = {section.name for section in read_sections(self._backup.chunks())}
        return set() if "" in stored else self._record.commands.keys() - stored

    def run(self, directory: Path) -> StateSnapshot:
        remnants = Remnants()
        files: dict[str, Path] = {}
        for section in read_sections(self._backup.chunks()):
            path = directory / str(len(files))
            files[section.name] = path
            with path.open("wb") as file:
                file.writelines(remnants.scrubbed(section))
            if section.name == PROGRAM:  # it precedes the machines
                self._program = json.loads(path.read_bytes())
            elif section.is_machine:
                self._scrub_machine(section.name, path)
        self.report.removed.extend(described(remnants.removed))
        self.report.kept.extend(described(remnants.kept))
        if PROGRAM in files:
            files[PROGRAM].write_text(json.dumps(self._program))
        sections = {name: _SectionFile(path) for name, path in files.items()}
        if "" in sections:
            return sections[""]
        return FramedSnapshot(sections, used_machines(self._backup.chunks()))

    def _scrub_machine(self, name: str, path: Path) -> None:
        current = self._router.current_name(name)
        adapter = self._router.adapters.get(current)
        machine = None if adapter is None else adapter.machine
        title = name or self._record.machine or "the machine"
        scrub_attributes = partial(self._without_dropped, name, title)
        for entry in entry_points(group=SCRUBBERS_GROUP):
            with contextlib.suppress(ImportError):  # such as a build of Python without sqlite3
                removed = entry.load()(path, machine, scrub_attributes)
                if removed is not None:
                    self.report.removed.extend(f"{subject} of {title}" for subject in removed)
                    return
        if _looks_like_json(path) if adapter is None else adapter.has_json_state:
            path.write_bytes(scrub_attributes(path.read_bytes()))
        else:
            self.report.kept.append(f"the whole state of {title}, which has its own format")

    def _without_dropped(self, name: str, title: str, snapshot: bytes) -> bytes:
        current = self._router.current_name(name)
        adapter = self._router.with_methods.get(current)
        stored = self._program.get(name, {})
        if adapter is None:
            if names := mentioned(stored.get("dropped", ()), snapshot):
                raise ConfigError(
                    f"{title} has dropped {', '.join(names)}. Removing these values needs its "
                    "classes: pass --machine MODULE:MACHINE for each machine of the group"
                )
            return snapshot
        present = describe_program(self._router)[current]
        forgotten = set(stored.get("dropped", ())).difference(present.get("dropped", ()))
        for dropped in mentioned(forgotten, snapshot):
            self.report.kept.append(f"{dropped} in {title}, which this program does not drop")
        if not adapter.table.dropped:
            return snapshot
        if stored.get("version", adapter.versions.declared) != adapter.versions.declared:
            raise IncompatibleProgram(
                f"another version of {title} has written the backup, and a migration may need "
                "the dropped values: deploy this program first, and save a new backup"
            )
        values = DroppedValues(adapter)
        snapshot = b"".join(values.scrubbed(snapshot))
        for dropped, count in sorted(values.removed.items()):
            self.report.removed.append(f"dropped values of {dropped} in {title}: {count}")
        for dropped in sorted(values.in_use):
            self.report.kept.append(f"{dropped} in {title}, which is dropped but still in use")
        # The rows now have the form of this program; see ``machines.state.stored_rows``.
        self._program[name] = present
        return snapshot


def _looks_like_json(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(1) in (b"{", b"[")
