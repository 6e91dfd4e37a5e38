"""Checks a program against a data directory, a backup or a running group. It only reads them."""

from __future__ import annotations

import contextlib
import json
import os
import re
import tempfile
from collections.abc import Collection, Iterator
from functools import cache
from pathlib import Path
from typing import Any, Final

import attrs

from consensus.backup.file import open_backup, storage_errors
from consensus.backup.history import StoredHistory, StoredState, read_history
from consensus.codec.table.mapping import Table, declared_indexes
from consensus.engines.native.startup.startup import REPLACING
from consensus.errors import ConsensusError, IncompatibleProgram, StorageError, Unsupported
from consensus.group.attachment import takes_calls
from consensus.group.descriptions.findings import Change, Findings, first_few
from consensus.group.descriptions.shapes import stored_names_of
from consensus.group.durable import read_checkpoint
from consensus.group.failures.notes import Notes
from consensus.group.failures.votes import Outcome
from consensus.group.former_checkpoint import former_checkpoint
from consensus.group.plain import plain_files
from consensus.group.program.compatibility import CompatibilityCheck, StoredData
from consensus.group.program.received import keep_states, try_loading
from consensus.group.reports import table as reports
from consensus.machines.adapter import Adapter, adapter_of
from consensus.machines.labels import has_auto_switch, label_of
from consensus.machines.machine_set import MachineSet
from consensus.machines.router import Router, SingleRouter
from consensus.machines.source.sources import ignored_files, source_files
from consensus.machines.source.whole_code import used_modules
from consensus.machines.state.attributes import attributes_of
from consensus.machines.state.machine_record import MachineRecord
from consensus.machines.state.row_types import row_types_of
from consensus.problems import cause_of
from consensus.remote.client import SyncClient
from consensus.runtime.progress import FETCHING, LOADING, WorkProgress
from consensus.statemachine import StateMachine, StateSnapshot
from consensus.storage.directory import stored_identity
from consensus.storage.program_record import all_programs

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
        IncompatibleProgram: a member would refuse to start.
        ConsensusError: the data cannot be read.
    """
    _check_new_machines(machine)
    path, progress = Path(against), progress or WorkProgress()
    if path.is_dir():
        with progress.step(LOADING):
            findings = _check_directory(machine, path, skip_calls, 0, progress)
    elif isinstance(against, Path) or path.exists() or not _ADDRESS.search(against):
        findings = _preview_backup(machine, path, path, skip_calls, progress)
    else:
        with tempfile.TemporaryDirectory(prefix="raftyard-") as temporary:
            with progress.step(FETCHING), SyncClient(against, **options) as client:
                client.backup(path := Path(temporary, "group.backup"))
            source = f"the group at {against}"
            findings = _preview_backup(machine, path, source, skip_calls, progress)
    _check_indexes(findings)
    try_loading(findings)
    _check_label_covers_commands(machine, findings)
    return findings


def program_label(machine: StateMachine) -> str:
    """Return the label of a machine or a set of machines; see ``label_of``."""
    return label_of(_router_of(machine).adapters.values())


def program_has_auto_switch(machine: StateMachine) -> bool:
    """Return whether a machine or a set of machines declares ``auto_switch``."""
    return has_auto_switch(_router_of(machine).adapters.values())


def _check_label_covers_commands(machine: StateMachine, findings: Findings) -> None:
    """Warn of the program's modules and scripts that its ``source_label`` does not hash."""
    label = program_label(machine)
    hashed = {file.real_path for file in source_files(label)}
    if not hashed:
        return
    outside = set()
    for adapter in _router_of(machine).with_methods.values():
        for module in used_modules(adapter.table):
            path = getattr(module, "__file__", None)
            if path and os.path.realpath(path) not in hashed:
                outside.add(module.__name__)
    if outside:
        text = f"commands use {', '.join(sorted(outside))}, whose changes do not change the label"
        findings.add(Change(text, "Add each of these modules to source_label"), "")
    if ignored := ignored_files(label):
        text = f"changes of {', '.join(ignored)} do not change the label"
        findings.add(Change(text, "Write the suffixes .py and .sql in lower case"), "")


def _check_indexes(findings: Findings) -> None:
    """Warn of each declared index with which a lookup in the stored rows would raise."""
    from consensus.codec.table.checks import wrong_name  # a member checks them as it builds them

    for adapter, state in findings.states.items():
        kind = type(adapter.machine)
        stored_names = stored_names_of(kind)
        for name, new in attributes_of(adapter.machine).items() if type(state) is dict else ():
            stored = state.get(stored_names.get(name, name))
            for fields in declared_indexes(new) if type(new) is type(stored) is Table else ():
                if error := wrong_name(stored, fields, row_types_of(kind).by_attribute.get(name)):
                    text = f"no lookup can use an index of {kind.__name__}.{name}: {error}"
                    findings.add(Change(text, "Correct the index and its lookups"), "")


def _check_new_machines(machine: StateMachine) -> None:
    """Refuse the state of ``__init__`` if ``Replica.replicate`` does."""
    for adapter in _router_of(machine).with_methods.values():
        try:
            adapter.check_state()
        except TypeError as error:
            name = type(adapter.machine).__name__
            raise IncompatibleProgram(f"a new {name} cannot be stored: {error}") from None


def _preview_backup(
    machine: StateMachine,
    backup: Path,
    source: Path | str,
    skip_calls: Collection[str],
    progress: WorkProgress,
) -> Findings:
    with progress.step(LOADING):
        findings = check_backup(machine, backup, skip_calls, source, progress)
    _check_migrations(machine, backup, skip_calls, findings, progress)
    return findings


def _check_migrations(
    machine: StateMachine,
    backup: Path,
    skip_calls: Collection[str],
    findings: Findings,
    progress: WorkProgress,
) -> None:
    """Refuse a switch that would not finish. Without a switch, a failure stops no commands."""
    from consensus.backup.migrations import try_migrations  # a member does not need a replay

    snapshots: dict[Adapter, StateSnapshot] = {
        adapter: adapter.state.snapshot_of(state)
        for adapter, state in findings.states.items()
        if adapter.versions.declared > 1 and not (adapter.own.dump_state or adapter.own.load_state)
    }
    try:
        trial = try_migrations(machine, backup, skip_calls, snapshots, progress)
    except ConsensusError as error:
        text = f"the migrations could not be tried: {cause_of(error)}"
        findings.add(Change(text, "Try them in a group that is restored from a backup"), "")
        findings.lacks_trial = True
        return
    causes = [cause_of(problem) for problem in trial.problems]
    if findings.changes_label and not trial.is_complete:
        first = "a switch would not finish: this program cannot migrate a copy of the data."
        raise IncompatibleProgram("\n- ".join([first, *causes]))
    for cause in causes:
        change = Change(f"in a copy of the data, {cause}", "The members would report that error")
        findings.add(change, "")
    if trial.difference:
        change = Change(
            f"a second run of the migrations on the same data {trial.difference}",
            "Each member runs them twice. Change no variable of a module, copy a template with "
            "copy.deepcopy, and take the time and random values from context",
        )
        findings.add(change, "")
        findings.doubt = "the migrations give another result when they run again"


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
        return _check(machine, source or path, record, stored, skip_calls, preview)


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
    except (StorageError, Unsupported):
        return None


def _check_directory(
    machine: StateMachine,
    directory: Path,
    skip_calls: Collection[str],
    pause_at: int,
    preview: WorkProgress | None,
) -> Findings:
    history = read_history(directory)
    with storage_errors(f"cannot read the data directory {directory}"):
        stored = _with_last_run(_stored_data(machine, history, pause_at), directory)
        if preview is not None:  # at a start, the engine verifies the snapshot that it loads
            stored.verify()
            stored = attrs.evolve(stored, may_sample=True)  # a directory has no trial
        return _check(machine, directory, MachineRecord(directory), stored, skip_calls, preview)


def _stored_data(machine: StateMachine, history: StoredHistory, pause_at: int) -> StoredData:
    """Return the newest state in a directory, and the commands that a member would apply to it."""
    directory, states = history.directory, list(history.snapshots)
    if adapter_of(machine).is_durable:
        checkpoint = read_checkpoint(directory)
    else:
        checkpoint = former_checkpoint(directory, label_of(_router_of(machine).adapters.values()))
    if checkpoint is not None:
        states.append(StoredState(checkpoint.position, checkpoint.chunks.__iter__))
    state = max(states, key=lambda each: each.position.index, default=None)
    first = state.position.index + 1 if state else 1
    skipped = {k for k, each in history.verdicts().items() if each.outcome is Outcome.SKIPPED}
    skipped |= {index for index, note in Notes.read(directory).by_index.items() if note.skips}
    end = pause_at if pause_at >= first else history.last_index + 1
    entries = [e for e in history.entries if first <= e.index < end and e.index not in skipped]
    if state is None and history.base_index:  # the member takes the state of the others
        entries = []
    stored = StoredData(
        index=first - 1,
        entries=entries,
        is_paused=pause_at >= first,
        all_programs=all_programs(directory),
    )
    if state is None:
        return stored
    if state.unverified_chunks is None:
        return attrs.evolve(stored, snapshot=state.chunks())
    return attrs.evolve(stored, snapshot=state.unverified_chunks(), verify=cache(state.chunks))


def _with_last_run(stored: StoredData, directory: Path) -> StoredData:
    identity = stored_identity(directory)
    with contextlib.suppress(OSError, ValueError, KeyError, TypeError):
        table = json.loads((directory / reports.FILE.name).read_bytes())
        own = table["reports"][identity and identity.member]
        return attrs.evolve(
            stored,
            last_program=own["program"],
            last_label=own.get("label", ""),
            last_skipped=own.get("skipped", ()),
            peer_programs=[
                each["program"] for each in table["reports"].values() if each is not own
            ],
        )
    return stored


def _check(
    machine: StateMachine,
    path: Path | str,
    record: MachineRecord,
    stored: StoredData,
    skip_calls: Collection[str],
    preview: WorkProgress | None,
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
        check = CompatibilityCheck(router, stored, preview)
        findings = check.run()
    except ValueError as error:
        raise StorageError(f"the snapshot in {path} cannot be read: {error}") from None
    if refusals := first_few(findings.refusals()):
        first = f"this program cannot use the data in {path}. Nothing was changed."
        raise IncompatibleProgram("\n- ".join([first, *refusals]))
    findings.changes_label = check.changes_label
    if preview is None:  # the member starts
        if check.changes_label and has_auto_switch(router.adapters.values()):
            check.check_types()  # no operator checks this program
            try_loading(findings)
        keep_states(findings, stored.index)
        return findings
    check.check_types()
    check.check_clients()
    if not check.changes_label:
        findings.obstacles = check.obstacles()
    return findings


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
