"""Compares the SQL scripts of a program with those that its databases have applied.

A script is a schema migration, and runs only once. If a release edits or omits an applied script,
its code expects a different schema than the databases have.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from consensus.deployment.compatibility import CompatibilityCheck, StoredData
from consensus.machines.router import Router
from consensus.machines.source.scripts import Scripts, scripts_of
from consensus.services.descriptions.findings import Change
from consensus.services.descriptions.severities import FindingKind
from consensus.services.discarded import MACHINES_DIRECTORY


class ScriptCheck:
    """Reads the databases in a data directory or in a snapshot, and adds findings to ``check``."""

    def __init__(self, router: Router, stored: StoredData, check: CompatibilityCheck) -> None:
        self._router = router
        self._stored = stored
        self._check = check
        self._scripts = {
            name: scripts
            for name, adapter in router.adapters.items()
            if (scripts := scripts_of(adapter))
        }
        self._applied: dict[str, Sequence[str]] = {}

    @property
    def has_pending(self) -> bool:
        """Whether the program has a script that a database has not applied. Valid after ``run``."""
        return any(
            len(self._applied.get(name, ())) < len(scripts.declared)
            for name, scripts in self._scripts.items()
        )

    def read_section(self, name: str, chunks: Iterable[bytes]) -> None:
        """Read the applied scripts from an on-disk machine's part of a snapshot.

        That copies the database, so it is skipped if the scripts are known from elsewhere.
        """
        scripts = self._scripts.get(name)
        stored, check = self._stored, self._check
        if scripts is None or not check.is_deployment:
            return
        writer = check.snapshot_writer(name)
        if stored.directory and writer == check.running(name):  # the database has its scripts
            return
        if directory := stored.receiver or stored.directory:
            # Commands may wait for the copy. The member checks its own database at startup, and
            # any later script is one of the release that has written the snapshot.
            written = writer.get("scripts") if writer else None
            declared = list(map(scripts.digest, scripts.declared))
            if written is not None and declared[: len(written)] == written:
                return
        with self._reading(name):
            scratch = None if check.is_preview else self._machine_directory(directory, name)
            self._applied[name] = scripts.applied_in_snapshot(chunks, scratch)

    def run(self) -> None:
        """Add the findings. Call it after the snapshot has been read."""
        for name, scripts in self._scripts.items():
            self._read_directory(name)
            running = self._running_digests(name) or ()
            for change, kind in _differences(name, scripts, self._applied.get(name, ()), running):
                self._check.findings.add(change, kind=kind)

    def _running_digests(self, name: str) -> list[str] | None:
        running = self._check.running(name)
        return running.get("scripts") if running else None

    def _read_directory(self, name: str) -> None:
        """Read which scripts the database of the machine ``name`` in the data directory has run.

        If a snapshot has already given a longer list, that list is kept: the database can be older
        than a snapshot that the member has stored but not loaded.
        """
        with self._reading(name):
            if path := self._machine_directory(self._stored.directory, name):
                applied = self._scripts[name].applied_in_directory(path)
                self._applied[name] = max(self._applied.get(name, ()), applied, key=len)

    def _machine_directory(self, data: Path | None, name: str) -> Path | None:
        if data is None:
            return None
        path = data / MACHINES_DIRECTORY / name
        if name == self._router.unnamed and not path.is_dir():
            path = path.with_name(self._router.former_name or name)
        return path if path.is_dir() else None

    @contextlib.contextmanager
    def _reading(self, name: str) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            text = f"the applied SQL scripts of {name} cannot be read: {error}"
            if self._stored.directory and not self._check.is_preview:
                # The member replaces a damaged database, and checks the state that it receives.
                self._check.findings.note(text, FindingKind.NOT_APPLICABLE)
            else:
                change = Change(text, "Correct that, and try again")
                self._check.findings.add(change, kind=FindingKind.NOT_CHECKED)


def _differences(
    machine: str, scripts: Scripts, applied: Sequence[str], running: Sequence[str]
) -> Iterator[tuple[Change, FindingKind]]:
    """Yield a finding for each ``applied`` script that the program has edited or omitted.

    The finding is only a warning if the program can still run: the omitted script only added to the
    schema, or the edit changed only comments and white space, or the release that the member ran
    last already had that edit. ``running`` has the digests of that release's scripts.
    """
    for number, script in enumerate(applied, 1):
        if number > len(scripts.declared):
            is_compatible = scripts.only_adds(script)
            remedy = "Keep the script in `migrations`, even in a rollback"
            if not is_compatible:
                remedy += ". To undo its effect, append another script"
            text = f"this program is missing SQL script {number} of {machine}, which was applied"
        elif scripts.is_edited(script, declared := scripts.declared[number - 1]):
            accepted = scripts.digest(script), *running[number - 1 : number]
            is_compatible = scripts.digest(declared) in accepted
            text = f"SQL script {number} of {machine} was edited after it was applied"
            remedy = "A script runs only once. Undo the edit, and append a new script"
        else:
            continue
        yield (
            Change(text, remedy),
            FindingKind.COMPATIBLE_SCRIPTS if is_compatible else FindingKind.OTHER_SCRIPTS,
        )
