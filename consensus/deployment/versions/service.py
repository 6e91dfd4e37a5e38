"""Stores each machine's active version in snapshots, and starts and saves its migrations.

A program *declares* a schema version for each machine. The *active* version is the one that the
replicated state has reached. A logged command runs the migration and activates the next version.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable
from functools import partial

from consensus.deployment.versions.admission import Admission
from consensus.errors import SnapshotFailed
from consensus.machines.commands.versions import Versions
from consensus.machines.router import Router
from consensus.node.parts import NodeParts
from consensus.node.proposals import too_large
from consensus.problems import Problem
from consensus.runtime.concurrency.supervisor import TaskSupervisor
from consensus.runtime.timeouts import PROPOSE_TIMEOUT_S, READ_TIMEOUT_S
from consensus.services.gate import Gate
from consensus.services.service import Service
from consensus.services.snapshots import VERSIONS, LinesSnapshot, read_lines
from consensus.statemachine import StateSnapshot, Steps


class ActiveVersions:
    """The section ``$versions``: the machines whose active version is not the first."""

    def __init__(self, router: Router) -> None:
        self._router = router
        self.loaded: dict[str, int] = {}
        """The versions read from a snapshot. The versions in use are kept in the router."""

    def __bool__(self) -> bool:
        return any(each.active > 1 for each in self._router.versions.values())

    def snapshot(self) -> StateSnapshot:
        versions = sorted(self._router.versions.items())
        activated = [(name, each.active) for name, each in versions if each.active > 1]
        return LinesSnapshot(lambda: activated)

    def load_steps(self, chunks: Iterable[bytes]) -> Steps[None]:
        return read_lines(chunks, self._load)

    def _load(self, stored_name: str, version: int) -> None:
        if (name := self._router.current_name(stored_name)) in self._router.versions:
            self._router.versions[name].check(version)  # before the state is decoded
            self.loaded[name] = version


class VersionService(Service):
    """Keeps the active versions, and lets the member's ``Admission`` propose the migrations."""

    section = VERSIONS

    def __init__(
        self,
        parts: NodeParts,
        router: Router,
        admission: Admission,
        gate: Gate,
        *,
        tasks: TaskSupervisor,
        save_state: Callable[[], Awaitable[None]],
    ) -> None:
        self._parts = parts
        self._router = router
        self._admission = admission
        self._gate = gate
        self._tasks = tasks
        self._save_state = save_state
        self._migrated = asyncio.Event()
        self._has_started = False
        self.state = self.new_state()

    def open(self) -> None:
        self._admission.open()

    def attach(self, *, is_replay: bool) -> None:
        """Set each method machine's active version to 1, before the log or a snapshot raises it."""
        router = self._router
        for name, adapter in router.with_methods.items():
            router.versions[name] = adapter.versions = Versions(type(adapter.machine))
            adapter.versions.active = 1
        for name in router.versions.keys() & router.in_memory:  # the others have checkpoints
            router.versions[name].attempted = self._migrated.set
            router.versions[name].may_leave_loop = not is_replay

    def start(self) -> None:
        self._has_started = True
        self._tasks.run_once("save migrations", self._save_migrations)
        setup = partial(self._admission.propose_setup, self._propose, self._catch_up)
        if self._router.on_disk or any(
            each.declared > 1 for each in self._router.versions.values()
        ):
            self._tasks.run_once("propose migrations", setup)
            self._gate.listeners.append(self._admission.update_setup)
            self._admission.update_setup()

    def close(self) -> None:
        self._admission.close()

    def problems(self) -> Iterable[Problem]:
        failures = [each.problem() for each in self._router.versions.values()]
        return filter(None, [*failures, self._admission.problem()])

    def new_state(self) -> ActiveVersions:
        return ActiveVersions(self._router)

    def replace_state(self, state: ActiveVersions) -> None:
        for name, versions in self._router.versions.items():
            active = state.loaded.get(name, 1)
            versions.has_migrated |= self._has_started and active > versions.active
            versions.active = active
            versions.forget_prepared_rows()
            if name in self._router.used:
                versions.check(versions.active)

    def state_replaced(self) -> None:
        self._admission.update_setup()

    async def _propose(self, command: bytes) -> None:
        """Propose a migration or SQL script, without the checks that ordinary commands go through.

        Those checks (``Admission``) delay commands until the migrations have run, so a migration
        would wait for itself.
        """
        parts = self._parts
        if len(command) > (bytes_max := parts.engine.command_bytes_max):
            raise ValueError(f"a migration is too large: {too_large(command, bytes_max)}")
        timeout_s = parts.engine.scaled_timeout_s(PROPOSE_TIMEOUT_S)
        await parts.proposals.propose_all([command], timeout_s, asyncio.get_running_loop())

    async def _catch_up(self) -> None:
        parts = self._parts
        await parts.reads.wait(parts.engine.scaled_timeout_s(READ_TIMEOUT_S))

    async def _save_migrations(self) -> None:
        """Save the state after a migration, so that no later release has to run it again."""
        while await self._migrated.wait():
            self._migrated.clear()
            self._admission.update_setup()
            with contextlib.suppress(SnapshotFailed, TypeError):  # the monitor reports the cause
                await self._parts.applier.run_between_batches(_no_steps())
                await self._save_state()


def _no_steps() -> Steps[None]:
    yield from ()
