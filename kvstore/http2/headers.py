"""Header blocks of requests and responses (RFC 9113, section 8).

Clients send the same headers with every call, except for ``grpc-timeout``. So the ``Request`` that
a list of fields stands for is cached, without its timeout.

A gRPC client that repeats its headers is asked not to use HPACK's dynamic table, whose indexes
change with each call. Its blocks then differ only in the timeout, and are looked up without
decoding them. A client that keeps its table is served, too.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple
from urllib.parse import unquote

import hpack
from hpack.exceptions import HPACKError, OversizedHeaderListError

from kvstore.http2.fields import (
    FIELDS_MAX,
    HEADER_LIST_BYTES_MAX,
    LENGTH_MASK,
    TIMEOUT,
    Field,
    FieldDecoder,
    list_bytes,
    read_string,
)
from kvstore.http2.frames import ErrorCode, Http2ConnectionError, Http2StreamError
from kvstore.http2.unary import UnaryHandler

HeaderList = list[Field]

CACHED_MAX: Final = 256
"""Requests that are cached for a connection, and encoded responses that are cached for all."""
CACHED_REQUEST_BYTES_MAX: Final = 2_048
"""Larger requests are not cached, so that a connection cannot claim much memory."""
MARKER_BYTES: Final = 8
ANY_TIMEOUT: Final = (TIMEOUT, b"")
LENGTH_DIGITS_MAX: Final = 18
"""Digits of a content-length: longer numbers exceed every size in use and are slow to parse."""

PSEUDO_HEADERS: Final = frozenset({b":method", b":scheme", b":path", b":authority"})
CONNECTION_HEADERS: Final = frozenset(
    {b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"}
)
NAME: Final = re.compile(rb"[!#$%&'*+\-.^_`|~0-9a-z]+").fullmatch
VALUE_FORBIDDEN: Final = re.compile(rb"[\0\r\n]").search


class Request(NamedTuple):
    """The headers of a request.

    Args:
        raw_path: as received, without the query.
        headers: in their order, except that ``host`` is first if there is an ``:authority``, and
            without the first ``grpc-timeout``.
        trailers: whether the client accepts trailers.
        unary: the handler that can serve the request without a task.
    """

    method: str
    scheme: str
    path: str
    raw_path: bytes
    query: bytes
    headers: HeaderList
    content_length: int | None
    trailers: bool
    unary: UnaryHandler | None = None


class HeaderDecoder:
    """Decodes the header blocks of one connection, in their order.

    Args:
        disable_table: asks the client not to use the dynamic table; called at most once.
    """

    def __init__(
        self,
        find_unary: Callable[[Request], UnaryHandler | None] = lambda _: None,
        disable_table: Callable[[], None] | None = None,
    ) -> None:
        self._find_unary = find_unary
        self._disable_table = disable_table
        self._decoder = FieldDecoder()
        self._requests: dict[tuple[Field, ...], Request] = {}
        self._blocks: dict[bytes | tuple[bytes, bytes], Request] = {}
        """Requests by their stateless block, or by its parts before and after the timeout."""
        self._marker = TIMEOUT[-MARKER_BYTES:]
        """The bytes before a timeout: the end of its name as this client encodes it."""
        self._last_block = b""
        """The block that was decoded last, if it may be cached."""

    def cached_request(self, block: bytes) -> tuple[Request | None, bytes | None]:
        """Return the request and the ``grpc-timeout`` of a block that need not be decoded."""
        start = block.find(self._marker) + MARKER_BYTES
        if not MARKER_BYTES <= start < len(block):
            return self._blocks.get(block), None
        end = start + 1 + (block[start] & LENGTH_MASK)
        request = self._blocks.get((block[:start], block[end:]))
        if request is None or (timeout := decode_timeout(block[start:end])) is None:
            return None, None
        return request, timeout

    def decode(self, block: bytes) -> Sequence[Field]:
        """Return the fields of the next header block.

        Raises:
            HeadersTooLarge: the block exceeds the limits.
            Http2ConnectionError: the block is not valid HPACK.
        """
        try:
            fields = self._decoder.decode(block)
        except OversizedHeaderListError:
            raise HeadersTooLarge from None
        except HPACKError as error:
            # The message of ``error`` may quote the whole block.
            text = f"a header block cannot be decoded ({type(error).__name__})"
            raise Http2ConnectionError(ErrorCode.COMPRESSION_ERROR, text) from None
        stateless = self._decoder.stateless
        if not stateless:
            self._blocks.clear()
        small = list_bytes(fields) <= CACHED_REQUEST_BYTES_MAX
        self._last_block = block if stateless and small else b""
        return fields

    def request(self, fields: Sequence[Field]) -> tuple[Request, bytes | None]:
        """Return the request with the fields of the last block, and its ``grpc-timeout``."""
        position, timeout = -1, None
        for field in fields:
            if field[0] == TIMEOUT:
                position, timeout = fields.index(field), field[1]
                if not timeout.isalnum():
                    check_field(TIMEOUT, timeout)
                fields = [*fields]
                fields[position] = ANY_TIMEOUT
                break
        key = tuple(fields)
        request = self._requests.get(key)
        if request is None:
            request = self._parse(key, position)
        elif request.trailers and self._disable_table is not None:
            self._disable_table()
            self._disable_table = None
        if self._last_block:
            self._cache_block(self._last_block, request)
        return request, timeout

    def _cache_block(self, block: bytes, request: Request) -> None:
        if len(self._blocks) >= CACHED_MAX:
            self._blocks.clear()
        if self._decoder.timeout_span is None:
            self._blocks[block] = request
        else:
            start, end = self._decoder.timeout_span
            self._marker = block[start - MARKER_BYTES : start]
            self._blocks[block[:start], block[end:]] = request

    def _parse(self, fields: tuple[Field, ...], omitted: int) -> Request:
        """Return and cache the request without the field at index ``omitted`` (-1: none)."""
        request = parse_request(fields, omitted)
        request = request._replace(unary=self._find_unary(request))
        if list_bytes(fields) <= CACHED_REQUEST_BYTES_MAX:
            if len(self._requests) >= CACHED_MAX:
                self._requests.clear()
            self._requests[fields] = request
        return request


@functools.lru_cache(maxsize=4096)
def decode_timeout(encoded: bytes) -> bytes | None:
    """Return the value of a string literal; None unless it consists of letters and digits."""
    try:
        timeout, _ = read_string(encoded, 0)
    except HPACKError:
        return None
    return timeout if timeout.isalnum() else None


class HeadersTooLarge(Http2ConnectionError):
    """A request has more or longer headers than the limits allow."""

    def __init__(self) -> None:
        super().__init__(
            ErrorCode.ENHANCE_YOUR_CALM,
            f"431 Request Header Fields Too Large: a request may have {HEADER_LIST_BYTES_MAX} "
            f"bytes and {FIELDS_MAX} headers",
        )


def malformed(reason: str) -> Http2StreamError:
    """Return the error for a malformed request."""
    return Http2StreamError(ErrorCode.PROTOCOL_ERROR, f"malformed request: {reason}")


def check_field(name: bytes, value: bytes) -> None:
    """Check a field that is not a pseudo-header."""
    if not NAME(name):
        raise malformed("a header's name is empty, not lower-case, or has forbidden characters")
    if name in CONNECTION_HEADERS:
        raise malformed(f"{name.decode()} is a header of HTTP/1.1 connections")
    if name == b"te" and value.lower() != b"trailers":
        raise malformed("te must be trailers")
    if VALUE_FORBIDDEN(value):
        raise malformed(f"the value of {name.decode()} has forbidden characters")


def check_trailers(fields: Sequence[Field]) -> None:
    """Check the trailers of a request, which are not used otherwise."""
    for name, value in fields:
        if name.startswith(b":"):
            raise malformed("a pseudo-header among trailers")
        check_field(name, value)


def parse_request(fields: Iterable[Field], omitted: int) -> Request:
    """Return a request without the field at index ``omitted`` (-1: none), which is only checked.

    ``:authority`` may be any text, because etcdctl 3.4 sends a URL there.
    """
    pseudo: dict[bytes, bytes] = {}
    headers: HeaderList = []
    regular = False
    content_length: int | None = None
    trailers = False
    for index, (name, value) in enumerate(fields):
        if name[:1] == b":":
            if regular or name in pseudo or name not in PSEUDO_HEADERS:
                raise malformed("a pseudo-header is unknown, repeated, or after other headers")
            pseudo[name] = value
            continue
        regular = True
        check_field(name, value)
        if index == omitted:
            continue
        if name == b"content-length":
            if not value.isdigit() or len(value) > LENGTH_DIGITS_MAX:
                raise malformed("content-length is no number, or too large")
            if content_length not in (None, int(value)):
                raise malformed("two different content-lengths")
            content_length = int(value)
        elif name == b"te":
            trailers = True
        headers.append((name, value))
    target = pseudo.get(b":path", b"")
    if not target or b":method" not in pseudo or b":scheme" not in pseudo:
        raise malformed(":method, :scheme and :path are required")
    if b":authority" in pseudo:
        headers = [(b"host", pseudo[b":authority"]), *(h for h in headers if h[0] != b"host")]
    raw_path, _, query = target.partition(b"?")
    return Request(
        method=pseudo[b":method"].decode("latin-1"),
        scheme=pseudo[b":scheme"].decode("latin-1"),
        path=unquote(raw_path.decode("latin-1")),
        raw_path=raw_path,
        query=query,
        headers=headers,
        content_length=content_length,
        trailers=trailers,
    )


@functools.lru_cache(maxsize=CACHED_MAX)
def encode_response(status: int, headers: tuple[Field, ...]) -> bytes:
    """Return the header block of a response."""
    return encode_fields(((b":status", b"%d" % status), *headers))


@functools.lru_cache(maxsize=CACHED_MAX)
def encode_fields(fields: tuple[Field, ...]) -> bytes:
    """Return a header block without the dynamic table, which is valid on every connection."""
    never_indexed = [hpack.NeverIndexedHeaderTuple(name, value) for name, value in fields]
    return bytes(hpack.Encoder().encode(never_indexed, huffman=False))
