"""Checks a program against a data directory, a backup or a running group. It only reads them."""

from __future__ import annotations

import contextlib
import re
import tempfile
from collections.abc import Callable, Collection, Iterator
from functools import partial
from pathlib import Path
from typing import Any, Final

import attrs

from consensus.backup.file import open_backup, storage_errors
from consensus.backup.objects.location import Location, is_url, name_of
from consensus.client.client import SyncClient
from consensus.deployment.broken_rules import check_first_program
from consensus.deployment.compatibility import StoredData
from consensus.deployment.label_coverage import check_default_label
from consensus.deployment.received import keep_states
from consensus.deployment.verdict import check_declarations, judge
from consensus.engines.native.startup.startup import REPLACING
from consensus.errors import IncompatibleProgram, StorageError, Unsupported
from consensus.hosting.deployment.preview_trial import run_trial
from consensus.hosting.deployment.stored_directory import StoredDirectory
from consensus.machines.adapter import adapter_of
from consensus.machines.labels import has_auto_switch, label_of
from consensus.machines.machine_set import MachineSet
from consensus.machines.router import Router, SingleRouter
from consensus.machines.state.machine_record import MachineRecord
from consensus.member.attachment import takes_calls
from consensus.member.plain import plain_files
from consensus.runtime.progress import FETCHING, LOADING, WorkProgress
from consensus.services.descriptions.findings import Findings, first_few
from consensus.statemachine import StateMachine
from consensus.storage.directory import stored_identity

_ADDRESS: Final = re.compile(r"://|:\d+$")


def check_against(
    machine: StateMachine,
    against: Path | str,
    skip_calls: Collection[str],
    progress: WorkProgress | None = None,
    /,
    **options: Any,
) -> Findings:
    """Return the findings for a backup, a directory, or a group with these client ``options``.

    Raises:
        IncompatibleProgram: there is an error, so the release cannot start or cannot serve.
        ConsensusError: the data cannot be read.
    """
    path, progress = Path(against), progress or WorkProgress()
    if is_url(against):  # it is downloaded once, although the check reads it twice
        location = Location.parse(against)
        with tempfile.TemporaryDirectory(prefix="raftyard-") as temporary:
            path = Path(temporary, path.name)
            with (
                progress.step(FETCHING),
                storage_errors(f"cannot write {path}"),
                path.open("wb") as file,
            ):
                location.download(file)
            return check_backup(machine, path, skip_calls, str(location), progress)
    if path.is_dir():
        return _check_directory(machine, path, skip_calls, 0, progress)
    if isinstance(against, Path) or path.exists() or not _ADDRESS.search(against):
        return check_backup(machine, path, skip_calls, path, progress)
    with tempfile.TemporaryDirectory(prefix="raftyard-") as temporary:
        with progress.step(FETCHING), SyncClient(against, **options) as client:
            client.backup(path := Path(temporary, "group.backup"))
        return check_backup(machine, path, skip_calls, f"the group at {against}", progress)


def program_label(machine: StateMachine) -> str:
    """Return the label of a machine or a set of machines; see ``label_of``."""
    return label_of(_router_of(machine).adapters.values())


def program_has_auto_switch(machine: StateMachine) -> bool:
    """Return whether a machine or a set of machines declares ``auto_switch``."""
    return has_auto_switch(_router_of(machine).adapters.values())


def check_backup(
    machine: StateMachine,
    path: Path,
    skip_calls: Collection[str],
    source: Path | str = "",
    preview: WorkProgress | None = None,
) -> Findings:
    """Check a program against a backup, which errors call ``source``; see ``check_against``.

    With ``preview``, the backup stands for its group, which is to be upgraded. Otherwise a member
    is about to restore the backup.
    """
    with open_backup(path) as backup:
        record = MachineRecord(None, backup.info.machine)
        has_peers = len(backup.info.members) > 1 and preview is not None
        stored = StoredData(
            snapshot=backup.chunks(),
            index=backup.info.index,
            has_peers=has_peers,
            all_programs=backup.info.programs,
        )
        trial = partial(run_trial, machine, path, skip_calls, preview) if preview else None
        return _check(machine, source or name_of(path), record, stored, skip_calls, preview, trial)


def check_start(
    machine: StateMachine, directory: Path, skip_calls: Collection[str], pause_at: int
) -> Findings | None:
    """Check the program of a member that starts; return None if it has no usable data.

    The engine reports data that cannot be read, or repairs them from the other members.

    Raises:
        IncompatibleProgram: the member must not start.
    """
    identity = stored_identity(directory)
    if identity is None or identity.rebuild_reason not in ("", REPLACING):
        return None
    try:
        return _check_directory(machine, directory, skip_calls, pause_at, None)
    except IncompatibleProgram:
        raise
    except StorageError, Unsupported:
        return None


def check_without_data(
    machine: StateMachine, skip_calls: Collection[str], *, bootstraps: bool
) -> Findings:
    """Check the program of a member that has no data. A group that it bootstraps gets a new label.

    Raises:
        IncompatibleProgram: the member must not start.
    """
    findings = Findings()
    findings.changes_label = bootstraps
    check_declarations(router := _router_of(machine), findings)
    router.skipped = frozenset(skip_calls)
    check_first_program(router, findings, bootstraps=bootstraps)
    if bootstraps:
        check_default_label(router, findings)
    _raise_errors(findings, "this program cannot bootstrap a group.")
    return findings


def _check_directory(
    machine: StateMachine,
    directory: Path,
    skip_calls: Collection[str],
    pause_at: int,
    preview: WorkProgress | None,
) -> Findings:
    label, is_durable = program_label(machine), adapter_of(machine).is_durable
    with storage_errors(f"cannot read the data directory {directory}"):
        with (preview or WorkProgress()).step(LOADING):
            source = StoredDirectory(directory, label, is_durable=is_durable)
            stored, trial = source.data(pause_at), None
            # At startup, the engine verifies the snapshot, and the gate reports unsaved commands.
            if preview is not None:
                stored.verify()
                stored = attrs.evolve(stored, may_sample=True, unsaved=source.unsaved())
                trial = partial(run_trial, machine, source, skip_calls, preview)
        record = MachineRecord(directory)
        return _check(machine, directory, record, stored, skip_calls, preview, trial)


def _check(
    machine: StateMachine,
    path: Path | str,
    record: MachineRecord,
    stored: StoredData,
    skip_calls: Collection[str],
    preview: WorkProgress | None,
    trial: Callable[[Findings], None] | None,
) -> Findings:
    adapter = adapter_of(machine)
    if not takes_calls(adapter):  # only the machine knows what its bytes mean
        if not record.names_of(adapter.identity()):
            with _as_refusal():
                plain_files(adapter, record).check()
        return Findings()
    router = _router_of(machine)
    with _as_refusal():
        router.open(record, frozenset(skip_calls))
    try:
        findings = judge(router, stored, preview, trial)
    except ValueError as error:
        raise StorageError(f"the snapshot in {path} cannot be read: {error}") from None
    _raise_errors(findings, f"this program cannot use the data in {path}. Nothing was changed.")
    if preview is None:  # the member starts
        keep_states(findings, stored.index)
    return findings


def _raise_errors(findings: Findings, heading: str) -> None:
    if errors := first_few(findings.errors()):
        error = IncompatibleProgram("\n- ".join([heading, *errors]))
        error.row_key = findings.row_key
        raise error from findings.exception


def _router_of(machine: StateMachine) -> Router:
    """Return a router of its own for the check, because opening a router changes it."""
    if not isinstance(machine, MachineSet):
        return SingleRouter(adapter_of(machine))
    router = Router()
    router.adapters.update(machine.router.adapters)
    return router


@contextlib.contextmanager
def _as_refusal() -> Iterator[None]:
    try:
        yield
    except StorageError as error:
        raise IncompatibleProgram(str(error)) from None
