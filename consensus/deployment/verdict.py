"""Judges a release. Given the same data, every entry point reaches the same verdict.

``raftyard check``, ``check_release``, ``raftyard switch --machine``, member startup and a handover
all call ``judge``. They differ in their source of data, and act only on the severity of a finding.
A new check belongs here, with a kind in ``descriptions.severities``. If a source cannot provide
what a check needs, the check says so in a note.

A member that restarts under an unchanged label is the one exception. It may carry a fix, so only
data that it cannot use prevent its startup, and it skips the checks that could only delay it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import cast

from consensus.codec.kinds.records import with_stored_names
from consensus.codec.table.mapping import Table, declared_indexes
from consensus.deployment.broken_rules import check_next_program
from consensus.deployment.compatibility import CompatibilityCheck, StoredData
from consensus.deployment.contradicting_keys import contradicting_keys
from consensus.deployment.label_coverage import label_gaps
from consensus.deployment.replayed_states import check_replayed_states
from consensus.deployment.stored_scripts import ScriptCheck
from consensus.deployment.unique_constraints import check_release_of_peers, check_stored_rows
from consensus.deployment.unlabelled import check_replayed_code
from consensus.machines.adapter import adapter_of
from consensus.machines.commands.migrations import migrations_of
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.router import Router
from consensus.machines.state.attributes import attributes_of
from consensus.machines.state.row_types import row_types_of
from consensus.runtime.progress import LOADING, WorkProgress
from consensus.services.descriptions.findings import Change, Findings
from consensus.services.descriptions.severities import FindingKind
from consensus.services.descriptions.shapes import stored_names_of


def judge(
    router: Router,
    stored: StoredData,
    preview: WorkProgress | None = None,
    trial: Callable[[Findings], None] | None = None,
) -> Findings:
    """Return the findings for the program of an open router. It blocks, and changes no data.

    Args:
        preview: is given before a deployment, and gets the progress. Without it, the caller is a
            member that is about to load the data.
        trial: adds the findings of running the migrations on a copy of the data. A member runs that
            trial later, because it has to vote meanwhile.

    Raises:
        IncompatibleProgram: the data have a version that the program does not know.
        ValueError: the snapshot cannot be read.
    """
    with (preview or WorkProgress()).step(LOADING):
        check = CompatibilityCheck(router, stored, preview)
        scripts = ScriptCheck(router, stored, check)
        findings = check.run(scripts.read_section)
    check_declarations(router, findings, may_import=check.is_preview)
    check_next_program(router, stored, check)
    check_replayed_code(router, stored, check)
    check_replayed_states(router, stored, check)
    if not check.is_deployment:
        check.close()
        return findings
    _check_initial_states(router, findings)
    _check_shutdown(stored, findings)
    scripts.run()
    if findings.errors():  # the decoded states may be incomplete
        return findings
    check.check_types()
    check.check_clients()
    check.check_code()
    check_release_of_peers(router, stored, check)
    _try_loading(router, check)
    findings.has_pending_migrations = check.has_pending_version or scripts.has_pending
    if trial is None:
        findings.note("a member tries the migrations in the background", FindingKind.NOT_APPLICABLE)
    elif not findings.errors():
        trial(findings)
    if check.is_preview:
        _check_indexes(findings)
        _check_keys(findings)
    else:
        findings.note("a member checks the indexes when it builds them", FindingKind.NOT_APPLICABLE)
    check.close()
    return findings


def check_declarations(router: Router, findings: Findings, *, may_import: bool = False) -> None:
    """Add the findings that do not depend on data. A member without data has only these."""
    for change, kind in label_gaps(router, may_import=may_import):
        findings.add(change, kind=kind)
    for name, adapter in router.with_methods.items():
        oldest = adapter.versions.oldest
        for version in migrations_of(type(adapter.machine)):
            if version <= oldest:
                change = Change(
                    f"@migration({version}) of {name} never runs, due to oldest_version={oldest}",
                    "If the data need it, give it a version that the group has not activated. "
                    "Otherwise delete it",
                )
                findings.add(change, kind=FindingKind.UNUSED_MIGRATION)


def _check_initial_states(router: Router, findings: Findings) -> None:
    for adapter in router.with_methods.values():
        if adapter.is_running:  # it was checked at startup, and has a later state now
            continue
        try:
            adapter.check_state()
        except TypeError as error:
            text = f"a new {type(adapter.machine).__name__} cannot be stored: {error}"
            findings.add(Change(text, ""), kind=FindingKind.UNSTORABLE_STATE)


def _check_shutdown(stored: StoredData, findings: Findings) -> None:
    """Report commands that the member applied with the old release, but did not save.

    Say it crashed under v1, and is to start with v2. It would have to replay the end of its log,
    but v2 could give other results than the callers received. So only v1 may replay it.
    """
    unsaved = stored.unsaved
    if not findings.changes_label:
        return
    if unsaved is None:
        text = "only a check of a stopped member's directory shows whether it shut down cleanly"
        findings.note(text, FindingKind.NOT_APPLICABLE)
    elif unsaved.first_index and unsaved.is_running:
        text = "the member is running and has unsaved commands. Stop it cleanly, and check again"
        findings.note(text, FindingKind.UNSAVED_RUNNING)
    elif unsaved.first_index:
        change = Change(
            f"the member did not shut down cleanly, and only the previous release can apply its "
            f"log from index {unsaved.first_index}",
            "Start that release, wait until it serves, and stop it cleanly",
        )
        kind = FindingKind.UNSAVED_WITH_PEERS if unsaved.has_peers else FindingKind.UNSAVED_ALONE
        findings.add(change, kind=kind)


def _try_loading(router: Router, check: CompatibilityCheck) -> None:
    """Give each decoded state to its machine's custom ``load_state``, and check its constraints.

    The method runs on a new instance of the machine. It may modify its argument, so each state that
    it receives is removed from ``findings.states``, and cannot be reused.
    """
    findings = check.findings
    for name, adapter in router.with_methods.items():
        state = findings.states.get(adapter)
        if adapter.own.load_state and adapter in findings.states:
            del findings.states[adapter]
            try:
                loaded = adapter.create()
                cast(MethodAdapter, adapter_of(loaded)).state.load(state)
                state = with_stored_names(type(loaded), attributes_of(loaded))
            except Exception as error:
                change = Change(
                    f"{type(adapter.machine).__name__}.load_state raised {type(error).__name__} "
                    "for the stored state",
                    "Make load_state accept what the previous dump_state returned",
                )
                findings.add(change, kind=FindingKind.UNUSABLE_DATA)
                findings.exception = error
        if isinstance(state, dict):
            check_stored_rows(adapter, check.snapshot_writer(name), state, findings)


def _check_keys(findings: Findings) -> None:
    """Warn of keys that contradict an annotation, unless this release is about to change them."""
    if findings.has_pending_migrations or findings.has(FindingKind.OLD_TYPE):
        return
    for adapter, state in findings.states.items():
        if type(state) is dict and not adapter.own.dump_state:
            for change in contradicting_keys(adapter.table, state):
                findings.add(change, kind=FindingKind.CONTRADICTING_KEYS)


def _check_indexes(findings: Findings) -> None:
    """Warn of each declared table index that names a field that the stored rows do not have."""
    from consensus.codec.table.checks import wrong_name  # it would delay member startup

    for adapter, state in findings.states.items():
        kind = type(adapter.machine)
        stored_names = stored_names_of(kind)
        if type(state) is not dict:
            continue
        for name, new in attributes_of(adapter.machine).items():
            stored = state.get(stored_names.get(name, name))
            if type(new) is not Table or type(stored) is not Table:
                continue
            for fields in declared_indexes(new):
                if error := wrong_name(stored, fields, row_types_of(kind).by_attribute.get(name)):
                    text = f"no lookup can use an index of {kind.__name__}.{name}: {error}"
                    change = Change(text, "Correct the index and its lookups")
                    findings.add(change, kind=FindingKind.UNUSABLE_INDEX)
