"""Background tasks: log compaction and snapshot restore.

Both may take seconds for a large state machine, so they work in slices, one in each turn of the
event loop.
"""

from __future__ import annotations

import asyncio
from contextlib import closing
from typing import Final

import attrs

from consensus.engine import EngineHost
from consensus.engines.compaction import check_compaction
from consensus.engines.native.config import Services
from consensus.engines.native.driver import Driver
from consensus.engines.replay_cost import ReplayCost
from consensus.errors import SnapshotFailed, StateUnavailable, StorageError
from consensus.runtime.concurrency.steps import wait_step
from consensus.runtime.logs import get_logger

log = get_logger(__name__)

RETRY_S: Final = 60.0
"""Seconds until the next snapshot after a state machine failed to make one."""


@attrs.define(eq=False)
class BackgroundTasks:
    """The background tasks of one member, at most one of each kind."""

    _driver: Driver
    _host: EngineHost
    _services: Services
    _replay_cost: ReplayCost
    _writing: bool = attrs.field(default=False, init=False)
    _written: asyncio.Event = attrs.field(factory=asyncio.Event, init=False)
    _restoring: bool = attrs.field(default=False, init=False)
    _failure: str = attrs.field(default="", init=False)
    _check_log: bool = attrs.field(default=False, init=False)
    _not_before_s: float = attrs.field(default=0.0, init=False)

    def tick(self) -> None:
        """Let the next ``start_due`` check whether a snapshot is due."""
        self._check_log = True

    def start_due(self) -> None:
        """Start the tasks that are due; called after ``Driver.process_events``."""
        if self._check_log:
            self._check_log = False
            if self._driver.needs_compaction or self._replay_cost.needs_snapshot():
                self.compact()
        if self._driver.restoring and not self._restoring:
            self._restoring = True
            self._services.spawn(self._restore())

    def compact(self) -> None:
        """Compact the log: at once if the state machine is durable, otherwise after a snapshot."""
        now_s = asyncio.get_running_loop().time()
        replaced = self._driver.restoring or self._driver.core.wants_state
        if self._writing or replaced or now_s < self._not_before_s:
            return
        position = self._host.position()
        if position.index:
            self._driver.compact_log(position.index)
            self._services.wake()
            return
        self._writing = True
        self._written.clear()
        self._services.spawn(self._write_snapshot())

    async def save_snapshot(self) -> None:
        """Write a snapshot now; see ``Engine.save_snapshot``."""
        await self.wait_compacted()  # that snapshot may be of an earlier state
        if self._driver.closed:
            raise SnapshotFailed("the engine was stopped")
        if self._driver.core.wants_state:
            raise SnapshotFailed("this member waits for the state of the leader")
        self._not_before_s, self._failure = 0.0, ""
        self.compact()
        await self.wait_compacted()
        if self._failure:
            raise SnapshotFailed(self._failure)

    async def wait_compacted(self) -> None:
        """Wait until the snapshot that ``compact`` has begun is written or has failed."""
        if self._writing:
            await self._written.wait()

    async def _write_snapshot(self) -> None:
        try:
            await self._host.between_batches()
            check_compaction(self._host)
            self._replay_cost.begin_snapshot()
            with closing(self._driver.take_snapshot()) as steps:
                for step in self._replay_cost.measured(steps):
                    await wait_step(step)
            self._replay_cost.end_snapshot(self._driver.snapshot_bytes)
            self._services.wake()
        except asyncio.CancelledError:
            self._failure = "the engine was stopped"
            raise
        except StorageError as error:
            self._failure = str(error)
            self._services.halt(str(error))
        except Exception as error:
            self._failure = str(error) or type(error).__name__
            if isinstance(error, StateUnavailable):
                return
            self._not_before_s = asyncio.get_running_loop().time() + RETRY_S
            if isinstance(error, SnapshotFailed):
                log.error("snapshot failed; the log keeps growing", error=str(error))
            else:
                log.exception("snapshot failed; the log keeps growing")
        finally:
            self._writing = False
            self._written.set()

    async def _restore(self) -> None:
        try:
            while not self._driver.closed and self._driver.restore_slice():
                await wait_step(self._driver.restore_step)
        except StorageError as error:
            self._services.halt(str(error))
        except Exception as error:  # the state machine has only a part of the snapshot
            log.exception("restore failed")
            self._services.halt(
                f"a snapshot could not be restored: {type(error).__name__}: {error}"
            )
        finally:
            self._restoring = False
        self._services.wake()
