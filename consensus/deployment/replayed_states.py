"""Keeps a member from replaying its log from an initial state other than the stored one.

A class outside the label may have changed, so that ``initial.json`` can no longer be decoded. A
member whose snapshot has all attributes then ignores the file. Any other would replay acknowledged
commands from what ``__init__`` creates now, and overwrite the only copy of the right initial state.
"""

from __future__ import annotations

from consensus.codec.errors import InvalidValue
from consensus.deployment.compatibility import CompatibilityCheck, StoredData
from consensus.deployment.initial_states import InitialStates
from consensus.deployment.recorder import code_digest, initial_layout
from consensus.machines.labels import default_label_of
from consensus.machines.router import Router
from consensus.services.descriptions.findings import Change
from consensus.services.descriptions.severities import FindingKind
from consensus.statemachine import run_steps
from consensus.types import Position


def check_replayed_states(router: Router, stored: StoredData, check: CompatibilityCheck) -> None:
    """Reject a program that has to replay its log from an initial state that it cannot decode."""
    label = default_label_of(router.adapters.values())
    unsaved = {name for name in router.in_memory if not check.has_all_attributes(name)}
    states = InitialStates.read(stored.directory) if label and unsaved else None
    if not (states and stored.first_replayed()):
        return
    code = code_digest(check.program, router.with_methods.values(), label)
    if not states.are_valid_for(label, code, initial_layout(check.program)):
        return
    for name in sorted(states.snapshots.keys() & unsaved):
        if router.adapters[name].is_running:  # preparing may call ``load_state`` on its objects
            continue
        try:
            run_steps(router.adapters[name].prepare_restore(states.snapshots[name], Position()))
        except InvalidValue as error:
            change = Change(
                f"the unsaved log needs the initial state of {name}, in which {error}",
                "Undo the change, wait until the member serves, and stop it cleanly",
            )
            check.findings.add(change, kind=FindingKind.UNUSABLE_DATA)
