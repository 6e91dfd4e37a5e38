"""Turns a database into one that another build of LMDB could have written."""

from __future__ import annotations

from kvstore.mvcc import fileheader


def other_byte_order(data: bytes) -> bytes:
    magic = fileheader.LMDB_MAGIC.to_bytes(4, "little")
    return data.replace(magic, magic[::-1])


def development_format(data: bytes) -> bytes:
    magic = fileheader.LMDB_MAGIC.to_bytes(4, "little")
    page = bytearray(data[:4096])
    page[16:24] = bytes(8)
    page[18] = 8
    page[24:32] = magic + (2).to_bytes(4, "little")
    page[32:128] = data[24:120]
    return bytes(page) * 2 + data[8192:]
