"""A faulty link between a client and a member."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from tests.kvstore.processes import Process


class Link:
    """A TCP proxy that can be slow to begin, go silent toward the client, or cut everything.

    ``mute_all`` silences the connections that there are; new ones work.
    """

    def __init__(self, target: str) -> None:
        self._target = target.rpartition(":")
        self._writers: list[asyncio.StreamWriter] = []
        self._tasks: list[asyncio.Task[None]] = []
        self._is_closed = False
        self.delay_s = 0.0
        self.mute = False
        self._muted: set[asyncio.StreamWriter] = set()
        self.sent_while_mute = 0
        self.endpoint = ""

    def accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.append(writer)
        if self._is_closed:
            self.cut()
        else:
            self._tasks.append(asyncio.create_task(self._carry(reader, writer)))

    async def _carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        host, _, port = self._target
        await asyncio.sleep(self.delay_s)
        far_reader, far_writer = await asyncio.open_connection(host, int(port))
        self._writers.append(far_writer)
        self._tasks.append(asyncio.create_task(self._pump(far_reader, writer, answers=True)))
        await self._pump(reader, far_writer, answers=False)

    async def _pump(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, answers: bool
    ) -> None:
        try:
            while data := await reader.read(65536):
                if writer in self._muted or (self.mute and answers):
                    continue
                if self.mute:
                    self.sent_while_mute += len(data)
                writer.write(data)
                await writer.drain()
        except ConnectionError:
            pass

    def mute_all(self) -> None:
        self._muted.update(self._writers)

    def cut(self) -> None:
        for writer in self._writers:
            writer.transport.abort()

    async def close(self) -> None:
        """End all connections, also those that have not reached the member yet."""
        self._is_closed = True
        self.cut()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)


@asynccontextmanager
async def link_to(server: Process) -> AsyncIterator[Link]:
    link = Link(server.endpoint)
    listener = await asyncio.start_server(link.accept, "127.0.0.1", 0)
    link.endpoint = f"127.0.0.1:{listener.sockets[0].getsockname()[1]}"
    try:
        yield link
    finally:
        listener.close()
        await link.close()
