"""HPACK decoding, compared with the library."""

from __future__ import annotations

import itertools

import hpack
import pytest
from hpack.exceptions import HPACKError, OversizedHeaderListError
from hypothesis import given
from hypothesis import strategies as st

from kvstore.http2.fields import HEADER_LIST_BYTES_MAX, Field, FieldDecoder, list_bytes
from kvstore.http2.frames import ErrorCode, Http2ConnectionError, Http2StreamError
from kvstore.http2.headers import CACHED_MAX, CACHED_REQUEST_BYTES_MAX, HeaderDecoder, Request

NAMES = (b":path", b"content-type", b"te", b"grpc-timeout", b"hasleader", b"x" * 200)
VALUES = st.sampled_from([b"", b"1", b"trailers", b"v" * 126, b"v" * 127, b"w" * 900])
FIELDS = st.tuples(st.sampled_from(NAMES), st.one_of(VALUES, st.binary(max_size=9)))


def call_of(timeout: bytes) -> list[Field]:
    """Return the headers of a call of grpc-go."""
    return [
        (b":method", b"POST"),
        (b":scheme", b"http"),
        (b":path", b"/etcdserverpb.KV/Put"),
        (b":authority", b"127.0.0.1:2379"),
        (b"te", b"trailers"),
        (b"grpc-timeout", timeout),
        (b"client-api-version", b"3.6.1"),
    ]


class Requests:
    """Encodes fields and decodes them to a request, as on one connection."""

    def __init__(self) -> None:
        self._encoder = hpack.Encoder()
        self.decoder = HeaderDecoder()

    def request(self, fields: list[Field]) -> Request:
        decoded = self.decoder.decode(self._encoder.encode(fields))
        request, self.timeout = self.decoder.request(decoded)
        return request


def outcome(decoder: FieldDecoder | hpack.Decoder, block: bytes) -> object:
    """Return the fields of a block, or "refused"."""
    try:
        if isinstance(decoder, FieldDecoder):
            return [tuple(field) for field in decoder.decode(block)]
        return [tuple(field) for field in decoder.decode(block, raw=True)]
    except HPACKError:
        return "refused"


@pytest.mark.slow
@given(st.lists(st.lists(FIELDS, max_size=12), max_size=40), st.booleans())
def test_valid_blocks_decode_as_in_the_library(blocks: list[list[Field]], huffman: bool) -> None:
    encoder, short, library = hpack.Encoder(), FieldDecoder(), hpack.Decoder()
    for fields in blocks:
        block = encoder.encode(fields, huffman=huffman)
        assert outcome(short, block) == outcome(library, block) == fields


@pytest.mark.slow
@given(
    st.lists(st.one_of(st.binary(max_size=30), st.lists(FIELDS, min_size=1, max_size=3))),
)
def test_invalid_blocks_are_refused_as_in_the_library(
    parts: list[bytes | list[Field]],
) -> None:
    encoder, short, library = hpack.Encoder(), FieldDecoder(), hpack.Decoder()
    for part in parts:
        block = part if isinstance(part, bytes) else encoder.encode(part)
        found = outcome(short, block)
        assert found == outcome(library, block)
        if found == "refused":
            return  # the connection is closed, and its tables are not used any more


@pytest.mark.parametrize("huffman", [True, False])
def test_blocks_without_a_table_are_not_decoded_again(huffman) -> None:
    encoder, decoder = hpack.Encoder(), HeaderDecoder()
    encoder.header_table_size = 0
    for _ in range(2):
        request, _ = decoder.request(decoder.decode(encoder.encode(call_of(b"5S"), huffman)))
    block = encoder.encode(call_of(b"1234567u"), huffman)
    assert decoder.cached_request(block) == (request, b"1234567u")
    encoder.header_table_size = 4096
    decoder.decode(encoder.encode(call_of(b"5S"), huffman))
    assert decoder.cached_request(block) == (None, None), "now it would change the table"


@pytest.mark.parametrize("huffman", [True, False])
@pytest.mark.parametrize("count", [5, 6, 7])
def test_changed_blocks_are_cache_misses_or_equal_to_their_decoding(huffman, count) -> None:
    encoder, decoder = hpack.Encoder(), HeaderDecoder()
    encoder.header_table_size = 0
    for _ in range(2):
        block = encoder.encode(call_of(b"999m")[:count], huffman)
        decoder.request(decoder.decode(block))
    hits = 0
    for at, byte in itertools.product(range(len(block)), range(256)):
        for changed in (block[:at] + bytes([byte]) + rest for rest in (b"", block[at + 1 :])):
            if (found := decoder.cached_request(changed))[0] is not None:
                hits += 1
                if changed != block:
                    fresh = HeaderDecoder()
                    assert found == fresh.request(fresh.decode(changed))
    assert hits >= len(block)


def test_large_indexes() -> None:
    """Go's client adds each timeout to the table, which increases all other indexes."""
    encoder, short = hpack.Encoder(), FieldDecoder()
    for number in range(300):
        fields = call_of(b"%du" % (9_999_000 - number))
        assert outcome(short, encoder.encode(fields)) == fields


def test_short_block_cannot_exceed_the_header_limits() -> None:
    encoder, short = hpack.Encoder(), FieldDecoder()
    short.decode(encoder.encode([(b"x-long", b"v" * 3_000)]))
    reference = encoder.encode([(b"x-long", b"v" * 3_000)])
    assert len(reference) == 1
    fits = HEADER_LIST_BYTES_MAX // (3_000 + len(b"x-long") + 32)
    assert len(short.decode(reference * fits)) == fits
    with pytest.raises(OversizedHeaderListError):
        short.decode(reference * (fits + 1))


def test_table_size_update_only_at_the_beginning_of_a_block() -> None:
    with pytest.raises(HPACKError):
        FieldDecoder().decode(b"\x82\x20")
    assert FieldDecoder().decode(b"\x20\x82") == [(b":method", b"GET")]


def test_cached_request_gets_the_timeout_of_each_call() -> None:
    decoder = Requests()
    first = decoder.request(call_of(b"5S"))
    assert decoder.timeout == b"5S"
    assert decoder.request(call_of(b"7S")) is first
    assert decoder.timeout == b"7S"
    assert first.headers[0] == (b"host", b"127.0.0.1:2379")
    assert decoder.request([*call_of(b"")[:-2]]).headers == first.headers[:-1]
    assert decoder.timeout is None


def test_cached_request_is_checked_with_its_timeout() -> None:
    decoder = Requests()
    fields = call_of(b"5S")
    decoder.request(fields)
    before = [*fields[:3], fields[5], fields[3], fields[4], fields[6]]
    with pytest.raises(Http2StreamError, match="pseudo-header"):
        decoder.request(before)
    with pytest.raises(Http2StreamError, match="forbidden characters"):
        decoder.request(call_of(b"5\n"))


@pytest.mark.parametrize("length", [b"9" * 5_000, b"0" * 19, b"-1", b"1_0", b"\xb2", b""], ids=len)
def test_invalid_content_length(length: bytes) -> None:
    decoder = Requests()
    with pytest.raises(Http2StreamError, match="content-length"):
        decoder.request([*call_of(b"5S"), (b"content-length", length)])
    request = decoder.request([*call_of(b"5S"), (b"content-length", b"10")])
    assert request.content_length == 10


@pytest.mark.parametrize("first", [0x3F, 0x7F, 0xFF, 0x0F])
def test_error_for_a_malformed_block_does_not_quote_it(first: int) -> None:
    with pytest.raises(Http2ConnectionError) as found:
        HeaderDecoder().decode(bytes((first,)) + b"\xff" * 60_000)
    assert found.value.code == ErrorCode.COMPRESSION_ERROR
    assert len(str(found.value)) < 200
    assert "\\xff" not in str(found.value) and "0x" not in str(found.value)


def test_large_requests_are_not_cached() -> None:
    """So the memory that a connection can claim is limited."""
    decoder = Requests()
    for number in range(CACHED_MAX // 4):
        large = (b"x-large", b"%d" % number + b"v" * CACHED_REQUEST_BYTES_MAX)
        assert large in decoder.request([*call_of(b"5S"), large]).headers
        decoder.request([*call_of(b"5S"), (b"x-small", b"%d" % number)])
    kept = [list_bytes(request.headers) for request in decoder.decoder._requests.values()]
    assert len(kept) == CACHED_MAX // 4
    assert max(kept) <= CACHED_REQUEST_BYTES_MAX
