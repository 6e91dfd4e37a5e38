"""Checks that the stored rows satisfy the unique constraints that a release adds.

If a machine has pending migrations, they may remove duplicates, so the last migration checks the
rows instead; see ``machines.commands.versions``. Otherwise this check is the only one. It sees the
old program's final state, either at startup or in the handover.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from consensus.codec.kinds.records import with_stored_names
from consensus.codec.table import unique
from consensus.codec.table.mapping import Table, encoded_rows
from consensus.deployment.compatibility import CompatibilityCheck, StoredData
from consensus.errors import UniqueViolation
from consensus.machines.commands.migrations import migrations_of
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.router import Router
from consensus.runtime.behaviours import UNIQUE_CONSTRAINTS
from consensus.runtime.releases import is_at_least, release_name
from consensus.services.descriptions.findings import Change, Findings
from consensus.services.descriptions.programs import MachineDescription, unique_constraints_of
from consensus.services.descriptions.severities import FindingKind

_REMEDY: Final = (
    "Correct these rows with a command of the running release, or in a migration. count_by finds "
    "repeated values"
)


def _adds_constraints(adapter: MethodAdapter, previous: MachineDescription | None) -> bool:
    """Return whether a machine has a constraint that the program ``previous`` did not have."""
    earlier = previous.get("unique", ()) if previous else ()
    return any(each not in earlier for each in unique_constraints_of(adapter))


def check_release_of_peers(router: Router, stored: StoredData, check: CompatibilityCheck) -> None:
    """Reject a new constraint that would be ignored, because not all members can enforce it."""
    if not (stored.has_peers or stored.peer_programs):
        return
    needed = release_name(UNIQUE_CONSTRAINTS.since)
    for name, adapter in router.with_methods.items():
        previous = check.running(name)
        programs = [stored.last_program, *stored.peer_programs]
        known = [previous, *(machine for program in programs for machine in program.values())]
        releases = [each["release"] for each in known if each and "release" in each]
        is_upgraded = all(is_at_least(release, needed) for release in releases)
        if not is_upgraded and _adds_constraints(adapter, previous):
            change = Change(
                f"{type(adapter.machine).__name__} declares unique=, which has no effect until all "
                f"members run Raftyard {needed}",
                "Upgrade Raftyard on all members first, and add the constraint in the next release",
            )
            check.findings.add(change, kind=FindingKind.EARLY_CONSTRAINT)


def check_stored_rows(
    adapter: MethodAdapter,
    previous: MachineDescription | None,
    attributes: Mapping[str, Any],
    findings: Findings,
) -> None:
    """Report the violated constraints. ``attributes`` are those of the state, by stored name."""
    kind = type(adapter.machine)
    version = previous.get("version", 1) if previous else 1
    has_migration = any(each > version for each in migrations_of(kind))
    if has_migration or not _adds_constraints(adapter, previous):
        return
    declared, codec = adapter.unique.of(adapter), adapter.table.codec.for_rows()
    for stored_name, name in with_stored_names(kind, {name: name for name in declared}).items():
        if type(table := attributes.get(stored_name)) is not Table:
            continue
        for fields in declared[name]:
            try:
                unique.check_all_rows(encoded_rows(table, codec), name, fields, codec)
            except (UniqueViolation, TypeError) as error:
                text = f"the data of {kind.__name__} violate a new constraint: {error}"
                findings.add(Change(text, _REMEDY), kind=FindingKind.DUPLICATE_ROWS)
