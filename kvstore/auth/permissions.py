"""Key ranges of permissions.

Granted ranges that touch or overlap count as one: permissions for [a, b) and [b, c) allow a request
for [a, c), as in etcd.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from typing import Final

import attrs

from kvstore.pb.authpb_pb2 import Permission

ROOT: Final = "root"
"""The user that must exist while authentication is enabled, and the role that allows everything."""

OPEN_END: Final = b"\0"
"""The ``range_end`` of ranges without an end."""

Span = tuple[bytes, bytes | None]
"""First key and exclusive end; None for no end."""

EVERYTHING: Final[Span] = (b"", None)


def span(key: bytes, range_end: bytes) -> Span:
    """Return the range of a request or permission.

    An empty range counts as its first key, so that a request for it needs some permission.
    """
    if range_end == OPEN_END:
        return key, None
    return key, max(range_end, key + b"\0")


def is_valid(permission: Permission) -> bool:
    """Return whether a permission has a known type and a range with a key."""
    key, end = permission.key, permission.range_end
    known = permission.permType in Permission.Type.values()
    return known and bool(key) and (not end or end == OPEN_END or key < end)


class Ranges:
    """A union of ranges, given in any order."""

    def __init__(self, spans: Iterable[Span]) -> None:
        self._starts: list[bytes] = []
        self._ends: list[bytes | None] = []
        for start, end in sorted(spans, key=lambda each: each[0]):
            if self._ends and (self._ends[-1] is None or start <= self._ends[-1]):
                if self._ends[-1] is not None and (end is None or end > self._ends[-1]):
                    self._ends[-1] = end
            else:
                self._starts.append(start)
                self._ends.append(end)

    def covers(self, key: bytes, range_end: bytes = b"") -> bool:
        """Return whether the union contains every key of a request's range."""
        index = bisect_right(self._starts, key) - 1
        if index < 0:
            return False
        limit = self._ends[index]
        if limit is None:
            return True
        return key < limit and range_end != OPEN_END and range_end <= limit


@attrs.frozen(slots=True)
class Access:
    """The keys that a user may read and write: all of them with the role root."""

    root: bool
    read: Ranges
    write: Ranges

    @classmethod
    def of(cls, roles: Iterable[str], permissions: Iterable[Permission]) -> Access:
        """Return the access of a user with these roles, which have these permissions."""
        root = ROOT in roles
        read, write = ([EVERYTHING], [EVERYTHING]) if root else ([], [])
        for permission in permissions:
            granted = span(permission.key, permission.range_end)
            if permission.permType in (Permission.READ, Permission.READWRITE):
                read.append(granted)
            if permission.permType in (Permission.WRITE, Permission.READWRITE):
                write.append(granted)
        return cls(root, Ranges(read), Ranges(write))
