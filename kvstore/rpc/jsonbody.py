"""Splits a request body into JSON objects, each available as soon as it is complete.

Every byte is scanned once, however small the parts are in which the body arrives.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable
from typing import Final

from consensus.runtime.concurrency.tasks import cancel_and_wait
from kvstore.rpc.framing import too_large
from kvstore.rpc.http import Receive
from kvstore.rpc.jsonmessages import bad_request

OBJECTS_PER_ITERATION: Final = 50
"""JSON objects that one event loop iteration processes: about a millisecond."""
BYTES_PER_ITERATION: Final = 64 * 1024
"""Bytes of one object that one event loop iteration scans."""

_NOT_SPACE: Final = re.compile(rb"[^ \t\r\n]")
_OUTSIDE_STRING: Final = re.compile(rb'[{}"]')
_INSIDE_STRING: Final = re.compile(rb'["\\]')


class ClientDisconnected(Exception):
    """The client has closed its connection."""


async def cancel_if_disconnected[T](handler: Awaitable[T], disconnected: Awaitable[None]) -> T:
    """Return the handler's result. If ``disconnected`` ends first, raise ``ClientDisconnected``."""
    handling, watching = asyncio.ensure_future(handler), asyncio.ensure_future(disconnected)
    try:
        await asyncio.wait((handling, watching), return_when=asyncio.FIRST_COMPLETED)
        if handling.done():
            return handling.result()
        watching.result()
        raise ClientDisconnected
    finally:
        await cancel_and_wait(handling, watching)


class Body:
    """The body of one request; ``limit`` is the size limit of an object in bytes."""

    def __init__(self, receive: Receive, limit: int) -> None:
        self._receive = receive
        self._limit = limit
        self._buffer = bytearray()
        self._complete = False
        # The scan of the object at the beginning of the buffer:
        self._position = 0
        self._depth = 0
        self._in_string = False

    async def read_all(self) -> bytes:
        """Return the whole body, or ``{}`` if it is empty."""
        while await self._receive_part():
            pass
        return bytes(self._buffer.strip()) or b"{}"

    async def objects(self, at_least_one: bool = False) -> AsyncIterator[bytes]:
        """Yield the text of each object; an empty body is ``{}`` if ``at_least_one``."""
        buffer, count = self._buffer, 0
        while True:
            if end := self._scan():
                text = bytes(buffer[:end])
                del buffer[:end]
                count += 1
                yield text
                if count % OBJECTS_PER_ITERATION == 0:
                    await asyncio.sleep(0)
            elif self._position < len(buffer):
                await asyncio.sleep(0)
            elif not await self._receive_part():
                break
        if buffer:
            raise bad_request("the request's body is not JSON: it ends within an object")
        if at_least_one and not count:
            yield b"{}"

    async def wait_disconnected(self) -> None:
        """Wait until the client disconnects, and raise ``ClientDisconnected``."""
        while (await self._receive())["type"] == "http.request":
            pass
        raise ClientDisconnected

    async def _receive_part(self) -> bool:
        """Add the next part to the buffer; return False after the last one."""
        if self._complete:
            return False
        event = await self._receive()
        if event["type"] != "http.request":
            raise ClientDisconnected
        self._buffer += event.get("body", b"")
        self._complete = not event.get("more_body", False)
        if len(self._buffer) > self._limit:
            raise too_large(len(self._buffer), self._limit)
        return True

    def _scan(self) -> int:
        """Return the end of the object at the beginning of the buffer; 0 if it is not yet found."""
        buffer = self._buffer
        if not self._depth:
            found = _NOT_SPACE.search(buffer)
            del buffer[: len(buffer) if found is None else found.start()]
            if buffer and buffer[0] != ord("{"):
                raise bad_request("the request's body is not JSON: expected an object")
        limit = min(len(buffer), self._position + BYTES_PER_ITERATION)
        while found := (_INSIDE_STRING if self._in_string else _OUTSIDE_STRING).search(
            buffer, self._position, limit
        ):
            self._position = found.end()
            character = found[0]
            if character == b'"':
                self._in_string = not self._in_string
            elif character == b"\\":
                self._position += 1  # Skip the escaped character.
            elif character == b"{":
                self._depth += 1
            else:
                self._depth -= 1
                if not self._depth:
                    end, self._position = self._position, 0
                    return end
        self._position = max(self._position, limit)
        return 0
