"""Answers the commands of ``TcpUtility``."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
from collections.abc import Mapping
from typing import Any

from consensus.syncobj.config import FAIL_REASON
from consensus.syncobj.net.channel import MessageChannel
from consensus.syncobj.transport import UtilityHandler


async def serve_command(handlers: Mapping[str, UtilityHandler], channel: MessageChannel) -> None:
    """Answer the command on a connection. The answer to an invalid one is a message."""
    command = await channel.receive()
    try:
        channel.send(await _execute(handlers, command))
    except Exception as error:
        channel.send(str(error))
    await channel.receive()  # until the client has read the answer and closes the connection


async def _execute(handlers: Mapping[str, UtilityHandler], command: Any) -> Any:
    if not isinstance(command, list | tuple) or not command or command[0] not in handlers:
        return f"unknown command; send a list that begins with one of: {', '.join(handlers)}"
    name, *arguments = command
    outcome: concurrent.futures.Future[tuple[Any, int | None]] = concurrent.futures.Future()

    def callback(result: Any, reason: int | None) -> None:
        with contextlib.suppress(concurrent.futures.InvalidStateError):  # the node has stopped
            outcome.set_result((result, reason))

    handlers[name](list(arguments), callback)
    result, reason = await asyncio.wrap_future(outcome)
    if reason is None and result:
        return result
    verdict = "SUCCESS" if reason == FAIL_REASON.SUCCESS else "FAIL"
    return " ".join([verdict, name.upper(), *map(str, arguments)])
