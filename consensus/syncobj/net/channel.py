"""Pickled messages on a connection whose peer is authenticated or on this machine."""

from __future__ import annotations

import asyncio
import pickle
import struct
from typing import Any, Final

from consensus.syncobj.state.commands import PICKLE_PROTOCOL

MESSAGE_BYTES_MAX: Final = 256 * 1024 * 1024
"""Length of one message, and of all that wait for a slow peer."""

_LENGTH: Final = struct.Struct("<I")


class MessageChannel:
    """Sends and receives messages."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._aborted = False

    @property
    def closed(self) -> bool:
        return self._aborted or self._writer.is_closing()

    def send(self, message: Any) -> None:
        """Queue a message; close the connection if the peer is too far behind."""
        if self.closed:
            return
        if self._writer.transport.get_write_buffer_size() > MESSAGE_BYTES_MAX:
            self.abort()
            return
        data = pickle.dumps(message, PICKLE_PROTOCOL)
        self._writer.write(_LENGTH.pack(len(data)) + data)

    async def drain(self) -> None:
        await self._writer.drain()

    async def receive(self) -> Any:
        """Return the next message; raise ``OSError`` at the end or for an invalid message."""
        try:
            (length,) = _LENGTH.unpack(await self._reader.readexactly(_LENGTH.size))
            if length > MESSAGE_BYTES_MAX:
                raise ConnectionError(f"a message of {length} bytes is too long")
            data = await self._reader.readexactly(length)
        except asyncio.IncompleteReadError:
            raise ConnectionError("connection lost") from None
        try:
            return pickle.loads(data)
        except Exception as error:
            raise ConnectionError(f"a message cannot be unpickled: {error!r}") from error

    def abort(self) -> None:
        """Close the connection without sending what is queued."""
        if not self.closed:
            self._aborted = True
            self._writer.transport.abort()
