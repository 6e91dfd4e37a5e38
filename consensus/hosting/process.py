"""Runs a member as the main task of its process."""

from __future__ import annotations

import asyncio
import contextlib
import signal
from collections.abc import Sequence

from consensus.errors import Stopped
from consensus.hosting.runner import Runner
from consensus.runtime.logoutput import retry_outputs_forever
from consensus.runtime.logs import get_logger, log_loop_error
from consensus.runtime.systemd import ServiceNotifier

log = get_logger(__name__)


async def run_process(runner: Runner, client_addresses: Sequence[str]) -> str:
    """Run a member until SIGTERM, SIGINT or a halt; return why it halted, or an empty string.

    Raises:
        ConfigError, StorageError: the member cannot start.
    """
    systemd = ServiceNotifier()
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(log_loop_error)
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, runner.begin_stop)
    runner.background |= {"systemd notification": systemd.run, "log outputs": retry_outputs_forever}
    try:
        with contextlib.suppress(Stopped):
            await runner.start()
            if runner.is_live:  # it may have halted while it applied its log
                log.info("ready", name=runner.node.engine.node_id, clients=list(client_addresses))
                systemd.ready("Serving clients")
        reason = await runner.wait_ended()
        systemd.stopping()
        return reason
    finally:
        await runner.stop()
