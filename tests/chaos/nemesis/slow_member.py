"""A machine and a relay for the lasting faults that ``chaos`` does not have."""

import asyncio
import contextlib
import os
import time

from consensus import MethodMachine, command

SLOW_DIRECTORY = "SLOW_DIRECTORY"
"""The variable that names a directory. A process is slow if a file there has its ID as a name."""
PACKET_BYTES_MAX = 1400


class Documents(MethodMachine):
    def __init__(self) -> None:
        super().__init__()
        self.latest = ""

    @command
    def put(self, text: str) -> None:
        name = str(os.getpid())  # raftyard: allow
        if os.path.exists(os.path.join(os.environ[SLOW_DIRECTORY], name)):
            time.sleep(2)
        self.latest = text


@contextlib.asynccontextmanager
async def narrow_path(address):
    """Yield another address for ``address``. A connection hangs from its first large packet on."""
    tasks = []

    async def forward(reader, writer):
        hangs = False
        with contextlib.suppress(OSError), contextlib.closing(writer):
            while data := await reader.read(65536):
                hangs |= len(data) > PACKET_BYTES_MAX
                if not hangs:
                    writer.write(data)

    async def connect(near_reader, near_writer):
        with contextlib.suppress(OSError), contextlib.closing(near_writer):
            reader, writer = await asyncio.open_connection(*address.rsplit(":", 1))
            await asyncio.gather(forward(near_reader, writer), forward(reader, near_writer))

    server = await asyncio.start_server(
        lambda *streams: tasks.append(asyncio.create_task(connect(*streams))), "127.0.0.1", 0
    )
    try:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    finally:
        server.close()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
