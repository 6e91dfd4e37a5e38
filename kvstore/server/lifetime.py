"""Runs a member until it is stopped or halts, for the command and for an embedded member."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final

from consensus.errors import ConfigError, ConsensusError, Halted, Removed, StorageError
from consensus.runtime.logs import get_logger
from kvstore.server.config import ServerConfig
from kvstore.server.conversion import conversion_advice
from kvstore.server.datadir import WrongEngine
from kvstore.server.member import Server
from kvstore.server.runner import ServerRunner

log = get_logger("kvstore")

REBUILDS_MAX: Final = 3
"""Times that one run rebuilds a damaged store: beyond it the disk is at fault."""


async def run_member(
    config: ServerConfig,
    stopping: asyncio.Future[str],
    *,
    on_ready: Callable[[Server], None],
    on_waiting: Callable[[], None] = lambda: None,
    owns_process: bool = False,
) -> ConsensusError | None:
    """Run a member, and start it again if that rebuilds a damaged store.

    Args:
        stopping: stops the member when it gets a result, which names the cause for the log.
        on_ready: is called whenever the member begins to serve clients.
        on_waiting, owns_process: see ``ServerRunner``.

    Returns:
        ``Removed`` or ``Halted`` if a serving member has ended by itself, and otherwise None.

    Raises:
        ConsensusError: the member cannot start.
    """
    for _ in range(1 + REBUILDS_MAX):
        runner = ServerRunner(config, owns_process=owns_process, on_waiting=on_waiting)
        try:
            server = await _start(runner, stopping)
            if server is None:
                return None
            on_ready(server)
            failure = await _wait_for_end(server, stopping)
            if failure is None or isinstance(failure, Removed) or not runner.wants_restart:
                return failure
        except WrongEngine as error:
            advice = conversion_advice(config, error.found)
            raise StorageError(f"{error}: {advice}") from None
        except ConsensusError as error:
            if isinstance(error, ConfigError | StorageError) or not runner.wants_restart:
                raise
            log.error("this member has stopped to protect its data", reason=str(error))
        finally:
            await runner.stop()
            log.info("stopped")
        log.warning("starting again, to rebuild the store from the other members")
    raise StorageError(f"the store was damaged again after {REBUILDS_MAX} rebuilds: check the disk")


async def first_of(*awaited: asyncio.Future[Any]) -> None:
    """Return once one of the futures is done."""
    await asyncio.wait(awaited, return_when=asyncio.FIRST_COMPLETED)


async def _start(runner: ServerRunner, stopping: asyncio.Future[str]) -> Server | None:
    """Return the started server, or None if ``stopping`` came first."""
    starting = asyncio.create_task(runner.start(), name="start")
    await first_of(starting, stopping)
    if starting.done():
        return starting.result()
    log.info("stopping during startup", signal=stopping.result())
    starting.cancel()
    await asyncio.wait({starting})
    return None


async def _wait_for_end(server: Server, stopping: asyncio.Future[str]) -> ConsensusError | None:
    halted = asyncio.create_task(server.wait_halted(), name="halted")
    try:
        await first_of(halted, stopping)
    finally:
        halted.cancel()
    if stopping.done():
        log.info("stopping", signal=stopping.result())
        return None
    reason = halted.result()
    if server.node.status().removed:
        log.warning("this member was removed from its cluster", reason=reason)
        return Removed(reason)
    log.error("this member has stopped to protect its data", reason=reason)
    return Halted(reason)
