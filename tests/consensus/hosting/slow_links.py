"""A relay that delays all data."""

import asyncio
import contextlib

DELAY_S = 1.1
"""In each direction."""


async def forward(reader, writer):
    loop = asyncio.get_running_loop()
    waiting = asyncio.Queue()

    async def receive():
        with contextlib.suppress(OSError):
            while data := await reader.read(65536):
                waiting.put_nowait((loop.time() + DELAY_S, data))
        waiting.put_nowait((0, b""))

    async def send():
        with contextlib.suppress(OSError), contextlib.closing(writer):
            while (item := await waiting.get())[1]:
                await asyncio.sleep(item[0] - loop.time())
                writer.write(item[1])

    await asyncio.gather(receive(), send())


@contextlib.asynccontextmanager
async def slow_link(address):
    """Yield another address for ``address``, with a delay."""
    tasks = []

    async def connect(near_reader, near_writer):
        with contextlib.suppress(OSError), contextlib.closing(near_writer):
            reader, writer = await asyncio.open_connection(*address.rsplit(":", 1))
            await asyncio.gather(forward(near_reader, writer), forward(reader, near_writer))

    def accept(*streams):
        tasks.append(asyncio.create_task(connect(*streams)))

    server = await asyncio.start_server(accept, "127.0.0.1", 0)
    try:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    finally:
        server.close()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
