"""Lists, searches and exports keys.

Each operation reads "ranges", and returns in "next" the key at which another request continues.
"""

from __future__ import annotations

import math
from typing import Final

from kvstore.console.arguments import Arguments, Json, encode
from kvstore.console.calls import UserCalls
from kvstore.console.scan import PAGE_BYTES, Scan, prefix_end

SEPARATOR: Final = b"/"
ENTRIES_MAX: Final = 200


async def children(calls: UserCalls, arguments: Arguments) -> Json:
    """List the keys and folders directly below "prefix"; folders have a "count" of keys."""
    # A leading separator is part of the first folder's name.
    offset = max(1, len(arguments.data("prefix")))
    scan = Scan(calls, arguments.ranges(), duration_s=math.inf)  # ENTRIES_MAX limits the work
    entries: list[Json] = []
    while scan.active:
        folder = b""
        for pair in await scan.read():
            if folder and pair.key.startswith(folder):
                entries[-1]["count"] += 1
                continue
            if len(entries) == ENTRIES_MAX:
                return {"entries": entries, "next": encode(pair.key)}
            folder = pair.key[: pair.key.find(SEPARATOR, offset) + 1]
            entries.append({"key": encode(folder or pair.key), "count": 1 if folder else None})
        if folder:
            entries[-1]["count"] += await scan.skip_to(prefix_end(folder))
    return {"entries": entries, "next": scan.next_key}


async def search(calls: UserCalls, arguments: Arguments) -> Json:
    """Find keys that contain "text" in any letter case; with "values" also in their value."""
    text = _fold(arguments.data("text"))
    values = arguments.flag("values")
    scan = Scan(calls, arguments.ranges(), values=values)
    entries: list[Json] = []
    scanned = 0
    while scan.active:
        for pair in await scan.read():
            if text in _fold(pair.key) or (values and text in _fold(pair.value)):
                if len(entries) == ENTRIES_MAX:
                    return {"entries": entries, "scanned": scanned, "next": encode(pair.key)}
                entries.append({"key": encode(pair.key)})
            scanned += 1
    return {"entries": entries, "scanned": scanned, "next": scan.next_key}


def _fold(data: bytes) -> str:
    return data.decode(errors="surrogateescape").casefold()


async def export(calls: UserCalls, arguments: Arguments) -> Json:
    """Return keys and values at "revision"."""
    scan = Scan(calls, arguments.ranges(), values=True, revision=arguments.number("revision"))
    entries: list[Json] = []
    size = 0
    while scan.active and size < PAGE_BYTES:
        for pair in await scan.read():
            entries.append({"key": encode(pair.key), "value": encode(pair.value)})
            size += pair.ByteSize()
    return {"entries": entries, "next": scan.next_key}
