"""HPACK decoding (RFC 7541) with the table and the Huffman code of the ``hpack`` library.

The library's own decoder copies the block for each field, and does not tell where a field is.
"""

from __future__ import annotations

import functools
from collections.abc import Sequence
from typing import Final

import hpack
from hpack.exceptions import (
    HPACKDecodingError,
    InvalidTableSizeError,
    OversizedHeaderListError,
)
from hpack.hpack import decode_integer
from hpack.huffman_table import decode_huffman

Field = tuple[bytes, bytes]

HEADER_LIST_BYTES_MAX: Final = 1024 * 1024 + 320
"""Size limit of a request's headers as RFC 9113 counts it: the limit of Go's servers. The response
to larger ones is 431, and the connection is closed."""
FIELDS_MAX: Final = 5_000
"""Headers of a request, all of which are checked in one event loop iteration."""
FIELD_OVERHEAD_BYTES: Final = 32
"""Size of a field beyond its name and value (RFC 7541, section 4.1)."""
CACHED_STRING_BYTES_MAX: Final = 4_096
"""Decoded Huffman strings up to this size are cached: most are sent again and again."""
TIMEOUT: Final = b"grpc-timeout"

INDEXED: Final = 0x80
"""First byte of an indexed field; the other bits are the index."""
LITERAL: Final = 0x40
"""First byte of a literal that is added to the table; the other bits are the index of its name."""
SIZE_UPDATE: Final = 0x20
SIZE_UPDATE_MASK: Final = 0xE0
INTEGER_BYTES_MAX: Final = 11
HUFFMAN: Final = 0x80
LENGTH_MASK: Final = 0x7F

decode_cached = functools.lru_cache(maxsize=512)(decode_huffman)


class FieldDecoder:
    """Decodes the header blocks of one connection."""

    def __init__(self) -> None:
        self.stateless = False
        """Whether the dynamic table had the size 0 before, during and after the last block."""
        self.timeout_span: tuple[int, int] | None = None
        """Start and end of the encoded value of the last block's first literal ``grpc-timeout``."""
        self._library = hpack.Decoder(max_header_list_size=HEADER_LIST_BYTES_MAX)

    def decode(self, block: bytes) -> Sequence[Field]:
        """Return the fields of a block, and update the dynamic table.

        Raises:
            HPACKError: the block is not valid HPACK.
            OversizedHeaderListError: the fields exceed ``HEADER_LIST_BYTES_MAX`` or ``FIELDS_MAX``.
        """
        fields: list[Field] = []
        table, size = self._library.header_table, len(block)
        position = total_bytes = 0
        self.stateless, self.timeout_span = not table.maxsize, None
        while position < size:
            first = block[position]
            if first & SIZE_UPDATE_MASK == SIZE_UPDATE:
                if fields:
                    raise HPACKDecodingError("a table size update after the first field")
                table_bytes, position = read_integer(block, position, 5)
                if table_bytes > self._library.max_allowed_table_size:
                    raise InvalidTableSizeError("the table is larger than allowed")
                self._library.header_table_size = table_bytes
                self.stateless = False
                continue
            if first >= INDEXED:
                index, position = read_integer(block, position, 7)
                name, value = table.get_by_index(index)
            else:
                index, position = read_integer(block, position, 6 if first >= LITERAL else 4)
                if index:
                    name = table.get_by_index(index)[0]
                else:
                    name, position = read_string(block, position)
                start = position
                value, position = read_string(block, start)
                if name == TIMEOUT and self.timeout_span is None:
                    self.timeout_span = start, position
                if first >= LITERAL:
                    table.add(name, value)
            fields.append((name, value))
            total_bytes += len(name) + len(value) + FIELD_OVERHEAD_BYTES
            check_size(len(fields), total_bytes)
        return fields


def read_integer(block: bytes, position: int, prefix_bits: int) -> tuple[int, int]:
    """Return the integer at ``position`` and the position after it."""
    mask = (1 << prefix_bits) - 1
    if (value := block[position] & mask) < mask:
        return value, position + 1
    value, consumed = decode_integer(block[position : position + INTEGER_BYTES_MAX], prefix_bits)
    return value, position + consumed


def read_string(block: bytes, position: int) -> tuple[bytes, int]:
    """Return the string literal at ``position`` and the position after it."""
    if position >= len(block):
        raise HPACKDecodingError("a block ends inside a field")
    huffman = block[position] & HUFFMAN
    length, start = read_integer(block, position, 7)
    end = start + length
    if end > len(block):
        raise HPACKDecodingError("a block ends inside a field")
    text = block[start:end]
    if huffman:
        text = decode_cached(text) if length <= CACHED_STRING_BYTES_MAX else decode_huffman(text)
    return text, end


def check_size(count: int, total_bytes: int) -> None:
    """Raise ``OversizedHeaderListError`` if fields exceed the limits."""
    if total_bytes > HEADER_LIST_BYTES_MAX or count > FIELDS_MAX:
        raise OversizedHeaderListError(
            f"more than {HEADER_LIST_BYTES_MAX} bytes or {FIELDS_MAX} fields"
        )


def list_bytes(fields: Sequence[Field]) -> int:
    """Return the size of fields as RFC 9113 counts it."""
    return sum(len(name) + len(value) + FIELD_OVERHEAD_BYTES for name, value in fields)
