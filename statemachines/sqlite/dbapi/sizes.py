"""Refuses a transaction as soon as its commit would be longer than a command may be."""

from __future__ import annotations

import marshal
import sqlite3
from typing import Final

from consensus.plugins import in_utf8
from statemachines.sqlite.database import Database
from statemachines.sqlite.protocol import Statement

_REST_OF_COMMIT_BYTES: Final = 100
"""The ticket, the time, and what a member adds to a call."""
_BYTES_PER_MARSHALLED_BYTE: Final = 6
"""No value is longer in a call. The worst cases are a control character and False."""


def _length(writes: list[Statement]) -> int:
    call = Database.encode(
        "transaction_commit",
        ticket="",
        writes=[write.encode_write() for write in writes],
        time_ms=0,
        foreign_keys=None,
    )
    return len(in_utf8(call))


class CommitSize:
    """The length of one transaction's commit.

    Most transactions are far below the limit, and need only a cheap upper bound. Beyond that, each
    write is encoded once, in a call of its own. The sum is too high, so all writes are encoded
    together before the transaction is refused.
    """

    def __init__(self) -> None:
        self._estimated = self._counted = 0
        self._bound = 3 * _REST_OF_COMMIT_BYTES  # with the names of the method and its arguments
        self._bytes = _REST_OF_COMMIT_BYTES

    def check(self, writes: list[Statement], bytes_max: int) -> None:
        """Raise ``DataError`` if the writes so far pass a member's limit; 0 if that is unknown."""
        if not bytes_max:
            return
        if self._bound <= bytes_max:
            new = marshal.dumps([write.encode_write() for write in writes[self._estimated :]], 2)
            self._bound += _BYTES_PER_MARSHALLED_BYTE * len(new)
            self._estimated = len(writes)
        if self._bound <= bytes_max:
            return
        self._bytes += _length(writes[self._counted :])
        self._counted = len(writes)
        if self._bytes > bytes_max:
            self._bytes = _length(writes) + _REST_OF_COMMIT_BYTES
        if self._bytes > bytes_max:
            raise sqlite3.DataError(
                f"the transaction is too large, and was rolled back: its writes have {self._bytes} "
                f"bytes, and at most {bytes_max} are allowed. Divide it, or start the members with "
                "a higher --max-command-bytes"
            )
