"""Runs a member in the ``kvstore`` process until a signal or an error stops it."""

from __future__ import annotations

import asyncio
import os
import signal
from functools import partial
from typing import Any, Final

import uvloop

from consensus.errors import ConfigError, ConsensusError, StorageError
from consensus.runtime import descriptors
from consensus.runtime.logs import get_logger, log_loop_error
from consensus.runtime.supervisor import TaskSupervisor
from consensus.runtime.systemd import ServiceNotifier
from kvstore.cli.server_exit import EXIT_FAILED, print_failure
from kvstore.flags.sources import Settings
from kvstore.mvcc.speedups import EXTENSION
from kvstore.server.config import ServerConfig
from kvstore.server.conversion import conversion_advice
from kvstore.server.datadir import WrongEngine
from kvstore.server.member import Server
from kvstore.server.runner import ServerRunner

log = get_logger("kvstore")

REBUILDS_MAX: Final = 3
"""Times that one process rebuilds a damaged store: beyond it the disk is at fault."""


def serve(config: ServerConfig, settings: Settings) -> int:
    """Run a server with these settings until it stops; return the exit status."""
    for warning in config.warnings:
        log.warning(warning)
    log.info(
        "starting",
        pid=os.getpid(),
        name=config.name,
        data_dir=str(config.data_dir),
        engine=config.engine,
        workers=config.workers,
        c_extension=EXTENSION is not None,
        members=list(config.initial_cluster),
        flags=sorted(settings.values),
    )
    descriptors.raise_fd_limit()
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(_serve(config))


async def _serve(config: ServerConfig) -> int:
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(log_loop_error)
    stopping: asyncio.Future[str] = loop.create_future()

    def stop(name: str) -> None:
        if not stopping.done():
            stopping.set_result(name)

    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop, number.name)
    systemd = ServiceNotifier()
    stopping.add_done_callback(lambda _: systemd.stopping())
    tasks = TaskSupervisor(lambda error: stop(str(error)))
    tasks.start("systemd notification", systemd.run)
    try:
        for _ in range(1 + REBUILDS_MAX):
            status = await _serve_once(config, stopping, systemd)
            if status is not None:
                return status
            log.warning("starting again, to rebuild the store from the other members")
        print_failure(f"the store was damaged again after {REBUILDS_MAX} rebuilds: check the disk")
        return EXIT_FAILED
    finally:
        await tasks.stop()


async def _serve_once(
    config: ServerConfig, stopping: asyncio.Future[str], systemd: ServiceNotifier
) -> int | None:
    """Run one server until it stops; return the exit status, or None to start another."""
    # As etcd does: members that are started one after the other must not wait for each other.
    waiting = partial(systemd.ready, "Waiting for a majority of the members")
    runner = ServerRunner(config, record_crashes=True, on_waiting=waiting)
    starting = asyncio.create_task(runner.start(), name="start")
    try:
        await first_of(starting, stopping)
        if starting.done():
            server = await starting
            systemd.ready("Serving clients")
            return await _wait_for_exit(server, stopping)
        log.info("stopping during startup", signal=stopping.result())
        starting.cancel()
        await asyncio.wait({starting})
    except WrongEngine as error:
        print_failure(f"{error}: {conversion_advice(error.path, error.found, error.wanted)}")
        return EXIT_FAILED
    except (ConfigError, StorageError) as error:
        print_failure(str(error))
        return EXIT_FAILED
    except ConsensusError as error:
        if runner.wants_restart:
            log.error("this member has stopped to protect its data", reason=str(error))
            return None
        print_failure(f"cannot start: {error}")
        return EXIT_FAILED
    finally:
        await runner.stop()
        log.info("stopped")
    return 0


async def first_of(*awaited: asyncio.Future[Any]) -> None:
    """Return once one of them is done."""
    await asyncio.wait(awaited, return_when=asyncio.FIRST_COMPLETED)


async def _wait_for_exit(server: Server, stopping: asyncio.Future[str]) -> int | None:
    """Wait for a signal (0) or for the node to halt (1, or None if a restart repairs it)."""
    halted = asyncio.create_task(server.wait_halted(), name="halted")
    try:
        await first_of(halted, stopping)
        if stopping.done():
            log.info("stopping", signal=stopping.result())
            return 0
        if server.node.status().removed:
            log.warning("this member was removed from its cluster", reason=halted.result())
            return 0
        log.error("this member has stopped to protect its data", reason=halted.result())
        return None if server.node.wants_restart else EXIT_FAILED
    finally:
        halted.cancel()
