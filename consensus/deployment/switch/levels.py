"""Reads how far a member's machines have been migrated, and compares that with the leader.

A machine's *level* is its active version and its number of applied SQL scripts. A migration can
fail on some hosts only, so the *steps* (log entries) of a switch carry the leader's levels. A
member whose levels do not match may not pass such a step, and takes the leader's state instead.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import cached_property
from typing import Any

from consensus.deployment.switch import rules
from consensus.deployment.switch.rules import Levels, MigrationLevel, SwitchStep
from consensus.machines.commands.versions import missing_version
from consensus.machines.durable import durable_adapters
from consensus.machines.router import Router
from consensus.machines.source.scripts import scripts_of


class MachineLevels:
    def __init__(self, router: Router) -> None:
        self._router = router

    def current(self) -> Levels:
        """Return the levels of all method machines. A running migration may count already."""
        stores = durable_adapters(self._router.adapters)
        scripts = {name: each.machine._raftyard_script_count() for name, each in stores.items()}
        versions = sorted(self._router.versions.items())
        return tuple(MigrationLevel(name, it.active, scripts.get(name, 0)) for name, it in versions)

    def needed(self) -> Levels:
        """Return the lowest levels that a program must declare to use this member's data."""
        levels = []
        for name, version, count in self.current():
            versions = self._router.versions[name]
            if versions.is_migrating:  # it runs in another thread, and may still fail
                continue
            applied = [number for number in self._converting_scripts[name] if number <= count]
            active = min(version, versions.active)  # the migration may have failed just now
            levels.append(MigrationLevel(name, active, max(applied, default=0)))
        return tuple(level for level in levels if not level.is_initial)

    @cached_property
    def _converting_scripts(self) -> dict[str, list[int]]:
        """For each machine, the numbers of the SQL scripts that do more than add to the schema.

        Adding means creating a table, view, column or non-unique index, which older code can
        ignore. A program must have all other scripts to use the database, even in a rollback.
        """
        numbers: dict[str, list[int]] = {name: [] for name in self._router.adapters}
        for name, adapter in self._router.adapters.items():
            if scripts := scripts_of(adapter):
                declared = enumerate(scripts.declared, 1)
                numbers[name] = [number for number, it in declared if not scripts.only_adds(it)]
        return numbers

    def why_outdated(self, needed: Iterable[Sequence[Any]]) -> str:
        """Return why the program is too old for the ``needed`` levels of another member, or ""."""
        for name, version, count in self.with_own_names(needed):
            if name not in self._router.versions:
                continue
            if version > self._router.versions[name].declared:
                return missing_version(name, version)
            scripts = scripts_of(self._router.adapters[name])
            if scripts and count > len(scripts.declared):
                return (
                    f"this program is missing SQL script {count} of {name}, which the group has "
                    "applied. Keep the script in `migrations`, even in a rollback"
                )
        return ""

    def with_own_names(self, levels: Iterable[Sequence[Any]]) -> Levels:
        """Translate the machine names in another member's levels, in case of a rename."""
        own_name = self._router.current_name
        return tuple(MigrationLevel(own_name(name), *numbers[:2]) for name, *numbers in levels)

    def allow(self, step: SwitchStep, index: int) -> bool:
        """Return whether the machines' levels let the member pass the step at ``index``.

        All earlier entries must have been applied.
        """
        on_disk = self._router.on_disk.items()
        # In a replay, a store has passed the step already, and may have later scripts.
        passed = {name for name, adapter in on_disk if adapter.position().index > index}
        own = tuple(level for level in self.current() if level.machine not in passed)
        return rules.has_leaders_levels(own, step._replace(levels=self.with_own_names(step.levels)))
