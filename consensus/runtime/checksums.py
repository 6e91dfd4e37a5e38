"""CRC-32C, the checksum of logs, snapshots and messages.

google-crc32c computes it. Where that package has no C extension (there is no wheel for musl), it
takes one step in Python for each byte. ``extend_in_python`` replaces it there, and needs no
compiler: it shortens long data by operations on large integers first.
"""

from __future__ import annotations

import functools
import warnings
from collections.abc import Callable
from typing import Final

with warnings.catch_warnings():
    warnings.simplefilter("ignore", RuntimeWarning)  # about its implementation in Python
    import google_crc32c

POLYNOMIAL: Final = 0x82F63B78
ALL_BITS: Final = 0xFFFFFFFF
CRC_BYTES: Final = 4
BLOCK_SIZES: Final = (9177, 917, 204, 38)
"""Bytes. Any sizes give the right result; these have few ``_shifts``."""


def extend_in_python(crc: int, data: bytes) -> int:
    """Return the checksum of the data that had the checksum ``crc``, followed by ``data``."""
    remainder = crc ^ ALL_BITS
    for size in BLOCK_SIZES:
        if len(data) >= 2 * size + CRC_BYTES:
            remainder, data = 0, _fold(remainder, data, size)
    return _divide(remainder, data) ^ ALL_BITS


def _fold(carry: int, data: bytes, size: int) -> bytes:
    """Return shorter data with the same CRC remainder, by folding each block into the next one.

    ``carry`` is the remainder of any earlier data. Each block of ``size`` bytes is removed, and
    XORed into the following bytes once for each of the ``_shifts``.
    """
    bits, shifts = 8 * size, _shifts(size)
    mask = (1 << bits) - 1
    end = ((len(data) - CRC_BYTES) // size - 1) * size
    for start in range(0, end, size):
        block = int.from_bytes(data[start : start + size], "little") ^ (carry & mask)
        carry >>= bits
        for shift in shifts:
            carry ^= block << shift
    return (int.from_bytes(data[end:], "little") ^ carry).to_bytes(len(data) - end, "little")


@functools.cache
def _shifts(size: int) -> list[int]:
    """Return the shifts with which ``_fold`` moves a block of ``size`` bytes into the next block.

    A CRC is linear. Flipping one bit of the data therefore has the same effect as flipping a fixed
    pattern of up to 32 bits that starts ``size`` bytes later. The pattern is the remainder of that
    one bit after ``size`` zero bytes, and the result lists the positions of its set bits.
    """
    remainder = _divide(1, bytes(size))
    return [bit for bit in range(8 * CRC_BYTES) if remainder >> bit & 1]


def _divide(remainder: int, data: bytes) -> int:
    table = _remainders_of_bytes()
    for byte in data:
        remainder = table[(remainder ^ byte) & 0xFF] ^ remainder >> 8
    return remainder


@functools.cache
def _remainders_of_bytes() -> list[int]:
    table = list(range(256))
    for _ in range(8):
        table = [value >> 1 ^ POLYNOMIAL * (value & 1) for value in table]
    return table


crc32c: Callable[[bytes], int]
extend_crc32c: Callable[[int, bytes], int]
if google_crc32c.implementation == "c":
    crc32c, extend_crc32c = google_crc32c.value, google_crc32c.extend
else:
    crc32c, extend_crc32c = functools.partial(extend_in_python, 0), extend_in_python
