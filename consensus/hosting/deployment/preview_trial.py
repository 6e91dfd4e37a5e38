"""Tries the pending migrations for a check before a deployment, and reports them as findings."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from consensus.backup import migrated_rows
from consensus.errors import ConsensusError
from consensus.hosting.deployment.stored_directory import StoredDirectory
from consensus.machines.adapter import Adapter
from consensus.problems import Code, Problem, cause_of
from consensus.runtime.progress import WorkProgress
from consensus.services.descriptions.findings import Change, Findings
from consensus.services.descriptions.severities import FindingKind
from consensus.statemachine import StateMachine, StateSnapshot


def run_trial(
    machine: StateMachine,
    data: Path | StoredDirectory,
    skip_calls: Collection[str],
    progress: WorkProgress,
    findings: Findings,
) -> None:
    """Migrate a copy of a backup or of a data directory."""
    from consensus.backup.migrations import SavedState, try_migrations  # a member needs no replay

    source: Path | SavedState
    snapshots: dict[Adapter, StateSnapshot] = {}
    if isinstance(data, Path):
        source = data
        for adapter, state in findings.states.items():
            has_own_format = adapter.own.dump_state or adapter.own.load_state
            if adapter.versions.declared > 1 and not has_own_format:
                snapshots[adapter] = adapter.state.snapshot_of(state)
    elif not findings.has_pending_migrations:
        return
    elif data.can_be_copied():  # the decoded states are only samples, so the trial reads the files
        source = SavedState(data.path, None if data.has_checkpoint else data.state)
    else:
        findings.note(
            "the migrations were not tried, because the member has not saved its latest state. "
            "Check against the running group or a backup, or after a clean shutdown",
            FindingKind.NOT_APPLICABLE,
        )
        return
    try:
        trial = try_migrations(machine, source, skip_calls, snapshots, progress)
    except ConsensusError as error:
        text = f"the migrations could not be tried: {cause_of(error)}"
        change = Change(text, "Try them in a group that is restored from a backup")
        findings.add(change, kind=FindingKind.NOT_CHECKED)
        return
    if not trial.is_complete:
        causes = "; ".join(map(cause_of, trial.problems)) or "a migration has had no effect"
        text = f"this program cannot migrate a copy of the data: {causes}"
        findings.add(Change(text, "Correct the program or the data"), kind=FindingKind.FAILED_TRIAL)
        findings.row_key = trial.failed_row.key if trial.failed_row else None
        return
    for text in trial.wrong_rows:
        findings.add(Change(text, migrated_rows.REMEDY), kind=FindingKind.WRONG_ROW_TYPE)
    for problem in map(Problem.of, trial.problems):
        if problem.code not in (Code.MIGRATION_EDITED, Code.MIGRATION_UNKNOWN):  # see ScriptCheck
            text = f"in a copy of the data, {cause_of(problem)}"
            change = Change(text, "The members would report that error")
            findings.add(change, kind=FindingKind.TRIAL_PROBLEM)
    if findings.changes_label and trial.general:
        findings.note(
            f"the long pause applies: commands wait while members try and then run "
            f"{', '.join(trial.general)}. Only a migration with rows= can run before the pause",
            FindingKind.LONG_PAUSE,
        )
    elif findings.changes_label and trial.has_only_rows:
        text = "only row migrations are pending, so a rollout converts the rows before its pause"
        findings.note(text, FindingKind.SHORT_PAUSE)
    if trial.difference:
        change = Change(
            f"a second run of the migrations on the same data {trial.difference}",
            "Do not modify module-level variables. Copy shared templates with copy.deepcopy. "
            "A row migration may use only its key and its row. For the time or random values, "
            "use context in a migration without rows=",
        )
        findings.add(change, kind=FindingKind.UNSTABLE_TRIAL)
