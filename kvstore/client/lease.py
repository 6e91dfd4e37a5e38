"""Leases, and their renewal in the background.

``Lease`` grants a lease when its block is entered, renews it after each third of its time to live,
and revokes it when the block is left. The lease is lost if the server reports that, or if it was
not renewed in time. Every use compares the clock with a deadline that counts from when the last
successful renewal was *sent*. This deadline is never later than the server's, and a process that
was suspended detects the loss at once. A late response does not undo a loss.

The clock is monotonic and, where the system supports it, includes the time of a suspend.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from typing import Final, Self

from consensus.runtime.concurrency.tasks import cancel_and_wait, run_to_end
from consensus.runtime.system.host import uptime_s
from kvstore.client import rpcs
from kvstore.client.connection import Connection
from kvstore.client.errors import LeaseLost
from kvstore.client.records import LeaseInfo
from kvstore.errors import LEASE_EXISTS, EtcdError
from kvstore.lease_ids import new_lease_id
from kvstore.pb import etcdserverpb_pb2 as pb

RENEWALS_PER_TTL = 3
"""How often a ``Lease`` is renewed within its time to live."""
RETRY_S: Final = 0.2
"""The pause before another attempt, where no endpoint answered."""
REVOKE_TIMEOUT_S: Final = 1.0
"""How long it may take to revoke a lease that is lost already."""
CANCEL_GRACE_S: Final = 1.0
"""How long a cancellation waits for a grant or a revocation that has begun."""


def now() -> float:
    """Return the time of the clock for lease deadlines."""
    return uptime_s()


class LeaseCalls:
    """The calls of the Lease service. All raise the errors of ``Connection.call``."""

    connection: Connection
    """The connection over which the calls are sent. The client sets this attribute."""

    async def lease_grant(
        self, ttl_s: int, lease_id: int = 0, *, timeout_s: float | None = None
    ) -> LeaseInfo:
        """Grant a lease with a TTL of ``ttl_s`` seconds.

        The server may grant a longer TTL. If ``lease_id`` is 0, the server chooses the ID.
        """
        request = pb.LeaseGrantRequest(TTL=ttl_s, ID=lease_id)
        answer = await self.connection.call(rpcs.LEASE_GRANT, request, timeout_s=timeout_s)
        return LeaseInfo(answer.ID, answer.TTL, answer.TTL)

    async def lease_revoke(self, lease_id: int, *, timeout_s: float | None = None) -> None:
        """Revoke a lease, and delete the keys that are attached to it.

        Raises ``EtcdError`` with the code NOT_FOUND if the lease does not exist.
        """
        request = pb.LeaseRevokeRequest(ID=lease_id)
        await self.connection.call(rpcs.LEASE_REVOKE, request, timeout_s=timeout_s)

    async def lease_keepalive(self, lease_id: int, *, timeout_s: float | None = None) -> int:
        """Renew a lease once, and return its TTL in seconds.

        Raises ``LeaseLost`` if the lease has expired or was revoked.
        """
        request = pb.LeaseKeepAliveRequest(ID=lease_id)
        answer = await self.connection.call(rpcs.LEASE_KEEP_ALIVE, request, timeout_s=timeout_s)
        if answer.TTL <= 0:
            raise LeaseLost(lease_id)
        return answer.TTL

    async def lease_time_to_live(
        self, lease_id: int, *, keys: bool = False, timeout_s: float | None = None
    ) -> LeaseInfo:
        """Return a lease's remaining TTL and, if ``keys`` is true, its attached keys.

        The result's ``ttl_s`` is -1 if the lease does not exist.
        """
        request = pb.LeaseTimeToLiveRequest(ID=lease_id, keys=keys)
        answer = await self.connection.call(rpcs.LEASE_TIME_TO_LIVE, request, timeout_s=timeout_s)
        return LeaseInfo(answer.ID, answer.TTL, answer.grantedTTL, tuple(answer.keys))

    async def leases(self, *, timeout_s: float | None = None) -> tuple[int, ...]:
        """Return the IDs of all leases."""
        request = pb.LeaseLeasesRequest()
        answer = await self.connection.call(rpcs.LEASE_LEASES, request, timeout_s=timeout_s)
        return tuple(each.ID for each in answer.leases)

    def lease(self, ttl_s: int) -> Lease:
        """Return a context manager that grants a lease and keeps it alive during the block.

        >>> async with client.lease(10) as lease:
        ...     await client.put("/services/web/1", "10.0.1.10:80", lease=lease.id)
        ...     await serve()
        """
        return Lease(self, ttl_s)


class Lease:
    """A lease that is kept alive in the background. Returned by ``AsyncClient.lease``."""

    def __init__(self, calls: LeaseCalls, ttl_s: int) -> None:
        self._calls = calls
        self.ttl_s = ttl_s
        """The TTL in seconds.

        This is the requested TTL until you enter the block, and the granted TTL afterwards.
        """
        self._id = 0
        self._expires_at = 0.0
        self._process_id = 0
        self._loss = ""
        self._last_error = ""
        self._lost = asyncio.Event()
        self._renewals: asyncio.Task[None] | None = None

    @property
    def id(self) -> int:
        """The lease's ID. It is available once you have entered the block."""
        return self._id

    @property
    def is_lost(self) -> bool:
        """Whether the lease was revoked, has expired, or may have expired.

        If you fork inside the block, only the parent process holds the lease.
        """
        if self._process_id and self._process_id != os.getpid():
            return True
        if self._id and not self._loss and now() >= self._expires_at:
            self._loss = f"it was not renewed within {self.ttl_s} s{self._last_error}"
        return bool(self._loss)

    def check(self) -> None:
        """Raise ``LeaseLost`` if the lease is lost."""
        if self.is_lost:
            raise LeaseLost(self._id, self._loss or "it belongs to the process that was forked")

    async def wait_lost(self) -> None:
        """Wait until the lease is lost."""
        await self._lost.wait()

    async def __aenter__(self) -> Self:
        """Grant the lease, and start to renew it."""
        self._renewals = None
        try:
            await run_to_end(self._grant(), CANCEL_GRACE_S)
        except asyncio.CancelledError:
            if self._renewals is not None:  # it was granted, and no ``__aexit__`` follows
                await self.__aexit__()
            raise
        return self

    async def _grant(self) -> None:
        sent_at = now()
        # With an ID of its own the request can be repeated at another member.
        lease_id = new_lease_id()
        request = pb.LeaseGrantRequest(TTL=self.ttl_s, ID=lease_id)
        try:
            granted = await self._calls.connection.call(rpcs.LEASE_GRANT, request, repeatable=True)
            self.ttl_s = granted.TTL
        except EtcdError as error:
            if error.status != LEASE_EXISTS:
                raise
            sent_at = now()
            self.ttl_s = await self._calls.lease_keepalive(lease_id)
        self._id, self._process_id = lease_id, os.getpid()
        self._expires_at = sent_at + self.ttl_s
        self._renewals = asyncio.create_task(self._renew())

    async def __aexit__(self, *_: object) -> None:
        """Stop the renewals and revoke the lease. If that fails, the lease expires by itself."""
        if self._process_id == os.getpid():
            await run_to_end(self._revoke(), CANCEL_GRACE_S)

    async def _revoke(self) -> None:
        timeout_s = REVOKE_TIMEOUT_S if self.is_lost else None
        if self._renewals is not None:
            await cancel_and_wait(self._renewals)
        # Best effort: a lease that cannot be revoked now expires by itself. One that is lost may
        # still be there, if its last renewal came late.
        with contextlib.suppress(EtcdError):
            await self._calls.connection.call(
                rpcs.LEASE_REVOKE,
                pb.LeaseRevokeRequest(ID=self._id),
                repeatable=True,
                timeout_s=timeout_s,
            )

    async def _renew(self) -> None:
        try:
            pause_s = self._until_renewal_s()
            while not self.is_lost:
                await asyncio.sleep(min(pause_s, max(self._expires_at - now(), 0.0)))
                if not self.is_lost:
                    pause_s = await self._renew_once()
        finally:
            self._loss = self._loss or "it is not renewed any more"
            self._lost.set()

    async def _renew_once(self) -> float:
        """Renew; return how long to wait before the next time."""
        sent_at = now()
        try:
            # The call itself goes on to other members in time.
            ttl_s = await self._calls.lease_keepalive(
                self._id, timeout_s=self._expires_at - sent_at
            )
        except LeaseLost:
            self._loss = self._loss or "the server reports that it expired or was revoked"
        except EtcdError as error:
            self._last_error = f" (the last attempt: {error})"
        else:
            if not self.is_lost:
                self.ttl_s, self._expires_at = ttl_s, sent_at + ttl_s
                self._last_error = ""
                return self._until_renewal_s()
        return RETRY_S

    def _until_renewal_s(self) -> float:
        """Return the pause before the next renewal.

        Like the deadline, it counts from when the last request was sent. Otherwise a slow answer
        would delay the next renewal, and leave it less time just when the server needs more.
        """
        sent_at = self._expires_at - self.ttl_s
        return max(sent_at + self.ttl_s / RENEWALS_PER_TTL - now(), 0.0)
