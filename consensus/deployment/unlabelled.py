"""Keeps an edited program from replaying the log of a group that has no label yet.

Until the group has adopted the default label (``switch.adoption``), nothing in the log says which
code has run a command. But the member has described the program of its last run, and Raftyard 0.12
hashes code in the same way. Those hashes ignore comments, imports, annotations and the arguments
of decorators, so a program that was only adapted to a new Raftyard release still replays its log.

After a clean shutdown nothing is replayed, and the edit is accepted. It may be one that the upgrade
requires, or one without which the hosts never agree on a label.
"""

from __future__ import annotations

from collections.abc import Iterator

from consensus.deployment.compatibility import CompatibilityCheck, StoredData
from consensus.deployment.obstacles import Obstacles
from consensus.machines.router import Router
from consensus.machines.source.fingerprints import has_changed
from consensus.runtime.behaviours import CURRENT_CODE_HASHES
from consensus.runtime.releases import parse_release
from consensus.services.descriptions.findings import Change
from consensus.services.descriptions.severities import FindingKind


def check_replayed_code(router: Router, stored: StoredData, check: CompatibilityCheck) -> None:
    """Reject a program that would run acknowledged commands again with other code."""
    if not (check.awaits_label and stored.has_labels):
        return
    if (edit := next(_edits(router, stored, check), "")) and (index := stored.first_replayed()):
        change = Change(
            f"{edit}, and only the previous code can replay the unsaved log from index {index}",
            "Undo the edit, wait until the member serves, and stop it cleanly",
        )
        check.findings.add(change, kind=FindingKind.UNUSABLE_DATA)


def _edits(router: Router, stored: StoredData, check: CompatibilityCheck) -> Iterator[str]:
    for name, adapter in router.with_methods.items():
        previous, present = check.running(name), check.program[name]
        writer = parse_release(previous.get("release", "") if previous else "")
        if previous is None or not CURRENT_CODE_HASHES.applies_in(writer):
            continue
        yield from Obstacles(adapter.table, previous, present, ()).changed_code()
        if stored.snapshot is None and has_changed(previous["code"], present["code"]):
            machine = type(adapter.machine).__name__
            before, after = previous.get("initial", {}), present.get("initial", {})
            for attribute in sorted(before.keys() & after.keys()):
                if before[attribute] != after[attribute]:
                    yield f"the initial value of {machine}.{attribute} has changed"
