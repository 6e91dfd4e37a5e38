"""A link with a long round trip or little bandwidth, which all of its connections share."""

import asyncio
import contextlib
import math
import socket
from functools import partial

from consensus.runtime.concurrency.loopthread import LoopThread
from consensus.runtime.net.addresses import split_address

PIECE_BYTES = 8192


class SlowLink(LoopThread):
    """Relays connections on loopback.

    Attributes:
        uploaded_bytes: the bytes that clients have sent over the link.
        frozen: the ports whose connections stay open, but carry nothing.
    """

    def __init__(self, round_trip_s=0.0, uplink_bytes_per_s=math.inf):
        super().__init__("slow link")
        self.round_trip_s = round_trip_s
        self.uplink_bytes_per_s = uplink_bytes_per_s
        self.uploaded_bytes = 0
        self.frozen = set()
        self._free_s = 0.0
        self._writers = []

    def add(self, target):
        """Return a port that leads to ``target``."""
        listener = socket.create_server(("127.0.0.1", 0))
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 * PIECE_BYTES)
        port = listener.getsockname()[1]

        async def listen():
            relay = partial(self._relay, port, target)
            server = await asyncio.start_server(
                lambda *streams: self.spawn(relay(*streams)), sock=listener, limit=PIECE_BYTES
            )
            self.spawn(server.serve_forever())

        self.run(listen())
        return port

    def disconnect(self):
        """Close the open connections, and return when their clients can have noticed it."""

        async def close():
            for writer in self._writers:
                writer.close()
            await asyncio.gather(
                *(it.wait_closed() for it in self._writers), return_exceptions=True
            )

        self.run(close())

    async def _relay(self, port, target, reader, writer):
        self._writers.append(writer)
        with contextlib.closing(writer), contextlib.suppress(OSError):
            await asyncio.sleep(self.round_trip_s)  # TCP's handshake
            far_reader, far_writer = await asyncio.open_connection(*split_address(target))
            await asyncio.gather(
                self._copy(port, reader, far_writer, is_uplink=True),
                self._copy(port, far_reader, writer, is_uplink=False),
            )

    async def _copy(self, port, reader, writer, *, is_uplink):
        loop, pieces = asyncio.get_running_loop(), asyncio.Queue()

        async def receive():
            with contextlib.suppress(OSError):
                while data := await reader.read(PIECE_BYTES):
                    if is_uplink and port not in self.frozen:
                        self.uploaded_bytes += len(data)
                        needed_s = len(data) / self.uplink_bytes_per_s
                        self._free_s = max(self._free_s, loop.time() - 0.05) + needed_s
                        await asyncio.sleep(self._free_s - loop.time())
                    if port not in self.frozen:
                        pieces.put_nowait((loop.time() + self.round_trip_s / 2, data))
            pieces.put_nowait((0, b""))

        async def send():
            with contextlib.closing(writer):
                while (piece := await pieces.get())[1] and not writer.is_closing():
                    await asyncio.sleep(piece[0] - loop.time())
                    writer.write(piece[1])

        await asyncio.gather(receive(), send())
