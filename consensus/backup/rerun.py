"""Migrates the state of a replay before it reruns commands of another label.

The program's commands expect the migrated state. If they ran first, the migration would later
convert their results a second time. If the replayed log has a migration itself, later entries may
depend on its position, so the log's order stays, and the user gets a warning.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Sequence
from functools import cached_property, partial
from typing import Any, NamedTuple

import attrs

from consensus.backup.history import StoredHistory, split_call
from consensus.backup.replay_node import ReplayNode
from consensus.deployment.switch.entries import LabelledCommand, read_entry
from consensus.deployment.switch.rules import Kind
from consensus.errors import ConfigError, InvalidCommand
from consensus.machines.commands.versions import PREFIX
from consensus.machines.labels import default_label_of, label_of
from consensus.machines.outcomes.errors import UncertainFailure
from consensus.machines.signatures.encoding import decode_call
from consensus.machines.timers.pending import CHANGE
from consensus.runtime.concurrency.steps import wait_steps
from consensus.runtime.logs import get_logger
from consensus.types import Entry

log = get_logger("consensus.backup.replay")


class _Migration(NamedTuple):
    machine: str
    is_script: bool
    number: int

    def __str__(self) -> str:
        name = f"SQL script {self.number}" if self.is_script else f"@migration({self.number})"
        return f"{name} of {self.machine}"


class RerunMigrations:
    """The pending migrations of a replay. ``omitted`` has the indexes that it does not run."""

    def __init__(self, node: ReplayNode, history: StoredHistory, omitted: Collection[int]) -> None:
        self._node = node
        self._router = node.group.router
        self._history = history
        self._omitted = omitted
        adapters = self._router.adapters.values()
        self._labels = [label_of(adapters), *([""] if default_label_of(adapters) else [])]
        self._warned: set[_Migration] = set()
        self._clock_ms = 0

    async def prepare(self, entries: Sequence[Entry], last_index: int) -> int:
        """Apply what must precede the first entry, and return how many entries can follow now.

        Args:
            last_index: where the replay is going to end.
        """
        if not self._pending():
            return len(entries)
        foreign = (count for count, entry in enumerate(entries) if self._has_other_label(entry))
        if count := next(foreign, len(entries)):
            return count
        first = entries[0]
        later = {
            index: migration
            for index, migration in self._logged.items()
            if first.index < index <= last_index and not self._is_applied(migration)
        }
        self._warn(later.values())
        held = {migration.machine for migration in later.values()}
        ends = [entries[-1].index, *later]
        for name, adapter in self._router.on_disk.items():
            if adapter.position().index >= first.index:  # its files already have this command
                held.add(name)
                ends.append(adapter.position().index)
        while due := [call for call in self._pending() if call[0] not in held]:
            await self._migrate(*due[0], first.clock_ms)
        return min(ends) - first.index + 1

    def _pending(self) -> list[tuple[str, bytes]]:
        return list(map(self._router.route_logged, self._node.group.admission.next_migrations()))

    def _has_other_label(self, entry: Entry) -> bool:
        content = read_entry(entry.command)
        if not isinstance(content, LabelledCommand) or content.kind is not Kind.COMMAND:
            return False
        is_command = entry.index not in self._omitted and entry.index not in self._logged
        return is_command and not any(map(content.has_label, self._labels))

    @cached_property
    def _logged(self) -> dict[int, _Migration]:
        found = {}
        for entry in self._history.entries:
            if entry.index > self._node.applied.index and entry.index not in self._omitted:
                with contextlib.suppress(InvalidCommand, ValueError):  # it is not a call
                    name, call = self._router.route_logged(split_call(entry.command)[1])
                    if name in self._router.versions and (migration := self._parse(name, call)):
                        found[entry.index] = migration
        return found

    def _parse(self, name: str, call: bytes) -> _Migration | None:
        method = decode_call(call).method
        prefix = method.rstrip("0123456789")
        machine = self._router.adapters[name].machine
        if prefix not in (PREFIX, getattr(machine, "_raftyard_setup_prefix", None)):
            return None
        return _Migration(name, prefix != PREFIX, int(method.removeprefix(prefix)))

    def _is_applied(self, migration: _Migration) -> bool:
        if migration.is_script:
            machine: Any = self._router.adapters[migration.machine].machine
            return bool(migration.number <= machine._raftyard_script_count())
        return migration.number <= self._router.versions[migration.machine].active

    def _warn(self, migrations: Collection[_Migration]) -> None:
        if new := sorted(set(migrations) - self._warned):
            self._warned.update(new)
            log.warning(
                f"the log runs {', '.join(map(str, new))} after commands that now run with this "
                "program, so their results may be converted twice. To avoid that, rerun only the "
                "commands after the migration"
            )

    async def _migrate(self, name: str, call: bytes, next_ms: int) -> None:
        """Apply a migration at the index of the previous entry, because the log names indexes.

        A timestamp of its own keeps its random values, UUIDs and timers apart from that entry's.
        """
        applied, adapter = self._node.applied, self._router.adapters[name]
        self._clock_ms = max(next_ms, applied.clock_ms + 1, self._clock_ms + 1)
        entry = Entry(max(1, applied.term), applied.index, self._clock_ms, call)
        context, migration = adapter.context, self._parse(name, call)
        assert context is not None and migration is not None
        adapter.context = attrs.evolve(context, publish=partial(self._publish, name))
        try:
            with contextlib.suppress(UncertainFailure):
                await wait_steps(self._router.apply_steps(name, [entry]))
        finally:
            adapter.context = context
        if not self._is_applied(migration):
            raise ConfigError(
                f"{migration} has failed for the state at index {applied.index}, so this program "
                "cannot rerun the later commands. Correct it, or use the release that ran them"
            )

    def _publish(self, name: str, index: int, texts: Sequence[str]) -> None:
        group = self._node.group.machine
        if timers := [text for text in texts if text.startswith(CHANGE)]:
            group.schedule.apply_changes(name, -self._clock_ms, timers)
        if events := [text for text in texts if not text.startswith(CHANGE)]:
            group.events.add(name, index, events, group.time.group_id, appends=True)
