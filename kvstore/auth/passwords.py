"""Hashes and compares passwords with bcrypt, in a thread.

One bcrypt call takes tens of milliseconds on purpose. There is one thread, so that many logins use
one core at most, and a fair queue, so that logins from one address do not block those from others.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final, TypeVar

import bcrypt

from kvstore.auth.fair_queue import FairQueue, TooManyWaiting
from kvstore.errors import TOO_MANY_REQUESTS, Code, EtcdError, Status

T = TypeVar("T")

COST_MIN: Final = 4
COST_MAX: Final = 31
PASSWORD_BYTES_MAX: Final = 72
"""bcrypt ignores all further bytes. Longer passwords cannot be set, but etcd 3.4 accepted them."""

WAITING_MAX: Final = 1_000
WAITING_OF_CLIENT_MAX: Final = 900
"""Limits of passwords that wait for the thread, in total and from one address."""

PASSWORD_TOO_LONG: Final = Status(
    Code.INVALID_ARGUMENT, "etcdserver: bcrypt: password length exceeds 72 bytes"
)
TOO_MANY_LOGINS: Final = Status(Code.UNAVAILABLE, "etcdserver: too many logins, try again later")
"""etcd's Go client logs in for each new stream, and ends a watch for good after "too many
requests". It recognizes that error by its message, so both the code and the message must differ."""


class Passwords:
    """Hashes and compares passwords; each increment of ``cost`` doubles the time."""

    def __init__(self, cost: int) -> None:
        self._cost = cost
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="bcrypt")
        self._queue = FairQueue(WAITING_MAX, WAITING_OF_CLIENT_MAX)
        self._dummies: dict[int, bytes] = {}

    async def hash(self, password: str, client: str) -> bytes:
        """Return the hash of a new password; ``client`` is the client's address."""
        data = password.encode()
        if len(data) > PASSWORD_BYTES_MAX:
            raise EtcdError(PASSWORD_TOO_LONG)
        return await self._run(client, lambda: _hash(data, self._cost), TOO_MANY_REQUESTS)

    async def match(
        self, password: str, hashed: bytes, client: str, reference_hash: bytes = b""
    ) -> bool:
        """Return whether a password has this hash; no password matches an empty one.

        Args:
            client: the client's address.
            reference_hash: another user's hash. An empty ``hashed`` takes as long as this one,
                so that the time does not show which users exist.
        """
        data = password.encode()
        return await self._run(
            client, lambda: self._match(data, hashed, reference_hash), TOO_MANY_LOGINS
        )

    def close(self) -> None:
        """Stop the thread."""
        self._thread.shutdown(wait=False, cancel_futures=True)

    def _match(self, password: bytes, hashed: bytes, reference_hash: bytes) -> bool:
        # bcrypt's format is "$2a$COST$...".
        cost = int(reference_hash.split(b"$", 3)[2]) if reference_hash else self._cost
        if not hashed and cost not in self._dummies:
            self._dummies[cost] = _hash(b"", cost)
        equal = bcrypt.checkpw(password[:PASSWORD_BYTES_MAX], hashed or self._dummies[cost])
        return equal and bool(hashed)

    async def _run(self, client: str, work: Callable[[], T], rejection: Status) -> T:
        try:
            async with self._queue.lock(client):
                return await asyncio.get_running_loop().run_in_executor(self._thread, work)
        except TooManyWaiting:
            raise EtcdError(rejection) from None


def _hash(password: bytes, cost: int) -> bytes:
    return bcrypt.hashpw(password, bcrypt.gensalt(cost, b"2a"))
