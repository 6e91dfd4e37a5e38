"""Joins HEADERS and CONTINUATION frames to header blocks, and passes them on decoded."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial
from typing import Any, Final

from kvstore.http2.fields import HEADER_LIST_BYTES_MAX, Field
from kvstore.http2.frames import (
    END_HEADERS,
    END_STREAM,
    PRIORITY_FLAG,
    STREAM_MASK,
    ErrorCode,
    Http2StreamError,
    frame_size_error,
    protocol_error,
    without_padding,
)
from kvstore.http2.headers import HeaderDecoder, HeadersTooLarge
from kvstore.http2.streams import Streams

HEADER_FRAMES_MAX: Final = 80
"""Frames of one header block: enough for one of ``HEADER_LIST_BYTES_MAX``."""
LONG_BLOCK_BYTES: Final = 32 * 1024
"""Longer header blocks are decoded in a thread."""


@cache
def header_executor(_: int) -> ThreadPoolExecutor:
    """Return the thread for long header blocks, one for each process ID (it does not survive a
    fork)."""
    return ThreadPoolExecutor(1, "headers")


class HeaderBlocks:
    """The header blocks of one connection.

    Args:
        wait_for: pauses the connection until a future is done, and then calls a function.
    """

    def __init__(
        self,
        decoder: HeaderDecoder,
        streams: Streams,
        wait_for: Callable[[asyncio.Future[Any], Callable[[], None]], None],
    ) -> None:
        self.incomplete: tuple[int, bool, list[bytes]] | None = None
        """Stream, END_STREAM flag and fragments of a block that CONTINUATION frames must end."""
        self._decoder = decoder
        self._streams = streams
        self._wait_for = wait_for

    def on_headers(self, flags: int, stream_id: int, payload: bytes) -> None:
        """Handle a HEADERS frame."""
        if stream_id % 2 == 0:
            raise protocol_error(f"HEADERS on stream {stream_id}")
        if flags == END_HEADERS:
            self._on_block(stream_id, False, payload)
            return
        block = without_padding(flags, payload)
        dependency = 0
        if flags & PRIORITY_FLAG:
            if len(block) < 5:
                raise frame_size_error("HEADERS without its priority fields")
            dependency = int.from_bytes(block[:4], "big") & STREAM_MASK
            block = block[5:]
        end_stream = bool(flags & END_STREAM)
        if flags & END_HEADERS:
            self._on_block(stream_id, end_stream, block)
        else:
            self.incomplete = (stream_id, end_stream, [block])
        if dependency == stream_id:
            raise Http2StreamError(ErrorCode.PROTOCOL_ERROR, "a stream depends on itself")

    def on_continuation(self, flags: int, stream_id: int, payload: bytes) -> None:
        """Handle a CONTINUATION frame."""
        if self.incomplete is None or self.incomplete[0] != stream_id:
            raise protocol_error("CONTINUATION without HEADERS")
        _, end_stream, parts = self.incomplete
        parts.append(payload)
        if len(parts) > HEADER_FRAMES_MAX or sum(map(len, parts)) > HEADER_LIST_BYTES_MAX:
            raise self._streams.refuse_headers(stream_id, HeadersTooLarge())
        if flags & END_HEADERS:
            self.incomplete = None
            self._on_block(stream_id, end_stream, b"".join(parts))

    def _on_block(self, stream_id: int, end_stream: bool, block: bytes) -> None:
        request, timeout = self._decoder.cached_request(block)
        if request is not None and stream_id > self._streams.last_id:
            self._streams.last_id = stream_id
            self._streams.open(stream_id, request, timeout, end_stream)
        elif len(block) <= LONG_BLOCK_BYTES:
            self._pass_on(stream_id, end_stream, partial(self._decoder.decode, block))
        else:
            loop, executor = asyncio.get_running_loop(), header_executor(os.getpid())
            decoding = loop.run_in_executor(executor, self._decoder.decode, block)
            self._wait_for(decoding, partial(self._pass_on, stream_id, end_stream, decoding.result))

    def _pass_on(
        self, stream_id: int, end_stream: bool, decode: Callable[[], Sequence[Field]]
    ) -> None:
        streams = self._streams
        try:
            fields = decode()
            if stream_id > streams.last_id:
                streams.last_id = stream_id
                streams.open(stream_id, *self._decoder.request(fields), end_stream)
            else:
                streams.on_trailers(stream_id, fields, end_stream)
        except HeadersTooLarge as error:
            raise streams.refuse_headers(stream_id, error) from None
        except Http2StreamError as error:
            streams.reset(stream_id, error.code)
