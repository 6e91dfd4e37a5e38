"""The leader's clock of leases: tracks their deadlines and revokes expired ones.

Grants and revokes are in the log; renewals are not. A keepalive goes to the leader, which sets a
new deadline on its monotonic clock. For leases past their deadline it proposes a ``LeaseExpire``
with its term, which is refused if the entry is of another term. It follows that:

* A new leader does not know of renewals, so it gives each lease its full TTL and an election
  timeout more. A lease may live longer than requested, but not shorter.
* A deposed leader cannot expire leases (etcd issue 15247): its proposal fails or is refused. Before
  each proposal it also confirms its leadership, and checks the deadlines again.
* While this process is interrupted (SIGSTOP, swapping), clients cannot renew leases. All
  deadlines are therefore extended by that time. The same holds while linearizable reads are
  blocked, as by a stalled disk, because renewals may then be blocked too.
* A lease past its deadline cannot be renewed. A keepalive waits until the revoke is applied, so
  that no client gets a positive response for a lease that is then revoked.
"""

from __future__ import annotations

import asyncio
import contextlib
import heapq
import math
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final

import attrs

from consensus.errors import ConsensusError, NotLeader
from consensus.runtime.logs import get_logger
from consensus.types import Applied, Committed, EngineStatus, Role
from kvstore.errors import Status
from kvstore.lease.lessor import Lessor
from kvstore.lease.revocations import PendingRevocations
from kvstore.pb.command_pb2 import Command, LeaderRequest, LeaderResponse, LeaseExpire

log = get_logger(__name__)

TICK_S: Final = 0.5
"""Seconds between two checks of the deadlines."""

EXPIRE_BATCH_MAX: Final = 500
"""Leases in one proposal. With ``TICK_S`` this allows 1,000 a second, as in etcd."""

REVOKE_TIMEOUT_S: Final = 5.0
"""Longest time that a request for an expired lease waits until it is revoked."""


@attrs.define(slots=True)
class _Lease:
    ttl_s: int
    deadline_s: float
    is_expiring: bool = False
    """Whether its revocation was proposed."""


class LeaseExpiry:
    """Tracks lease deadlines while this member is the leader; it is the lessor's listener.

    Args:
        propose, confirm: ``Node.propose`` and ``Node.read_index``.
        unapplied: ``Node.unapplied``.
        before_revoke: gets the IDs of expired leases. If it raises, they expire again later.
        election_timeout_s: the shortest interruption of this process that extends deadlines.
    """

    def __init__(
        self,
        lessor: Lessor,
        *,
        propose: Callable[[bytes], Awaitable[Applied]],
        confirm: Callable[[], Awaitable[object]],
        election_timeout_s: float,
        unapplied: Callable[[], Sequence[Committed]] = tuple,
        before_revoke: Callable[[Sequence[int]], Awaitable[None]] | None = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._lessor = lessor
        self._propose = propose
        self._confirm = confirm
        self._revocations = PendingRevocations(unapplied)
        self._before_revoke = before_revoke
        self._election_timeout_s = election_timeout_s
        self._clock = clock
        self._term = 0
        """The term in which this member is the leader, or 0."""
        self._leases: dict[int, _Lease] = {}
        self._heap: list[tuple[float, int]] = []
        """(deadline, ID); entries with an old deadline are ignored."""
        self._revoked: dict[int, asyncio.Event] = {}
        self._ticked_s = clock()
        lessor.listener = self

    # -- leadership ---------------------------------------------------------------------------

    def update_status(self, status: EngineStatus) -> None:
        """Start or stop tracking deadlines when the role or the term of this member changes."""
        term = status.term if status.role is Role.LEADER else 0
        if term != self._term:
            self._term = term
            self.reset()

    def _load_leases(self) -> None:
        """Give each lease its full TTL, and the time that the election may have taken."""
        self._ticked_s = self._clock()
        for lease_id, ttl_s in self._lessor.leases():
            self._extend(lease_id, ttl_s, ttl_s + self._election_timeout_s)
        log.info("tracking lease deadlines", term=self._term, leases=len(self._leases))

    # -- LeaseListener ------------------------------------------------------------------------

    def granted(self, id: int, ttl_s: int) -> None:
        """Start the TTL of a new lease."""
        if self._term:
            self._extend(id, ttl_s, ttl_s)

    def revoked(self, id: int) -> None:
        """Remove a lease, and end requests that wait for it."""
        self._leases.pop(id, None)
        revoked = self._revoked.pop(id, None)
        if revoked is not None:
            revoked.set()

    def reset(self) -> None:
        """Discard all deadlines; as the leader, start over with the leases that exist now."""
        self._leases.clear()
        self._heap.clear()
        for revoked in self._revoked.values():
            revoked.set()
        self._revoked.clear()
        if self._term:
            self._load_leases()

    # -- requests to the leader ---------------------------------------------------------------

    async def handle_request(self, request: bytes) -> bytes:
        """Handle the ``LeaderRequest`` of a member: renew a lease, or return its remaining TTL."""
        message = LeaderRequest.FromString(request)
        kind = message.WhichOneof("request")
        if kind not in ("keep_alive", "lease_remaining"):
            raise ValueError("a leader request of an unknown kind; run one release on all members")
        renew = kind == "keep_alive"
        lease_id = message.keep_alive.ID if renew else message.lease_remaining.id
        if renew and not lease_id and message.more_keep_alives:
            # A batch of several streams, which must not wait.
            self._check_leading()
            return LeaderResponse(
                more_ttls_s=self._renew_live(message.more_keep_alives)
            ).SerializeToString()
        lease = await self._find(lease_id)
        if lease is not None and renew and lease.deadline_s <= self._clock():
            await self._wait_revoked(lease_id)
            lease = None
        if lease is None:
            return LeaderResponse().SerializeToString()
        remaining_s = max(lease.deadline_s - self._clock(), 0.0)
        if renew:
            self._extend(lease_id, lease.ttl_s, lease.ttl_s)
            remaining_s = lease.ttl_s
        return LeaderResponse(
            found=True,
            granted_ttl_s=lease.ttl_s,
            remaining_ms=math.floor(remaining_s * 1000),
            more_ttls_s=self._renew_live(message.more_keep_alives),
        ).SerializeToString()

    def _renew_live(self, lease_ids: Iterable[int]) -> list[int]:
        """Renew leases up to the first that is unknown, expired or revoked; return their TTLs."""
        ttls_s = []
        now_s, revoked = self._clock(), self._revocations.find()
        for lease_id in lease_ids:
            lease = self._leases.get(lease_id)
            if lease is None or lease.deadline_s <= now_s or lease_id in revoked:
                break
            self._extend(lease_id, lease.ttl_s, lease.ttl_s)
            ttls_s.append(lease.ttl_s)
        return ttls_s

    async def _find(self, lease_id: int) -> _Lease | None:
        """Return a lease; if it is unknown or being revoked, first apply all committed commands.

        Another member may have applied and acknowledged a grant that this one has not applied yet.
        """
        self._check_leading()
        lease = self._leases.get(lease_id)
        if lease is None or lease_id in self._revocations.find():
            await self._confirm()
            self._check_leading()
            lease = self._leases.get(lease_id)
        return lease

    async def _wait_revoked(self, lease_id: int) -> None:
        """Wait until an expired lease is revoked; raise ``NotLeader`` if that takes too long."""
        revoked = self._revoked.setdefault(lease_id, asyncio.Event())
        try:
            async with asyncio.timeout(REVOKE_TIMEOUT_S):
                await revoked.wait()
        except TimeoutError:
            raise NotLeader(None, "a lease has expired, and its revoke is not applied") from None
        self._check_leading()

    def _check_leading(self) -> None:
        if not self._term:
            raise NotLeader(None, "this member does not track lease deadlines")

    # -- expiry -------------------------------------------------------------------------------

    async def run(self) -> None:
        """Call ``tick`` every ``TICK_S`` seconds until cancelled."""
        while True:
            await asyncio.sleep(TICK_S)
            try:
                await self.tick()
            except ConsensusError as error:
                log.warning("expired leases could not be revoked yet", error=str(error))

    async def extend_while_blocked(self) -> None:
        """Extend all deadlines for as long as a linearizable read is blocked, until cancelled."""

        async def read() -> None:
            with contextlib.suppress(ConsensusError):
                await self._confirm()

        while True:
            await asyncio.sleep(TICK_S / 2)
            if self._leases:
                async with asyncio.TaskGroup() as tasks:
                    reading = tasks.create_task(read())
                    while (await asyncio.wait([reading], timeout=TICK_S))[1]:
                        self._postpone(TICK_S)

    def _postpone(self, seconds: float) -> None:
        for lease in self._leases.values():
            if not lease.is_expiring:
                lease.deadline_s += seconds
        self._rebuild_heap()

    async def tick(self) -> None:
        """Extend deadlines after an interruption of this process, and revoke expired leases."""
        late_s = self._clock() - self._ticked_s - TICK_S
        if self._term and late_s >= self._election_timeout_s:
            log.warning("this process was interrupted; extending all leases", seconds=late_s)
            self._postpone(late_s)
        try:
            await self._revoke_expired()
        finally:
            self._ticked_s = self._clock()

    async def _revoke_expired(self) -> None:
        term = self._term
        if not term or not self._expired():
            return
        await self._confirm()
        ids = self._expired()
        if term != self._term or not ids:
            return
        for lease_id in ids:
            self._leases[lease_id].is_expiring = True
        if self._before_revoke is not None:
            await self._before_revoke(ids)
        command = Command(lease_expire=LeaseExpire(ids=ids, term=term))
        applied = await self._propose(command.SerializeToString())
        if isinstance(applied.result, Status):
            log.warning("lease expiry was refused", term=term, reason=applied.result.message)
        else:
            log.debug("revoked expired leases", term=term, leases=len(ids))

    def _expired(self) -> list[int]:
        """Return up to ``EXPIRE_BATCH_MAX`` expired leases, the oldest deadline first."""
        now_s = self._clock()
        expired: list[tuple[float, int]] = []
        heap = self._heap
        while heap and heap[0][0] <= now_s and len(expired) < EXPIRE_BATCH_MAX:
            entry = heapq.heappop(heap)
            lease = self._leases.get(entry[1])
            if lease is not None and lease.deadline_s == entry[0]:
                expired.append(entry)
        for entry in expired:
            heapq.heappush(heap, entry)
        return [lease_id for _, lease_id in expired]

    def _extend(self, lease_id: int, ttl_s: int, remaining_s: float) -> None:
        """Move the deadline of a lease to ``remaining_s`` from now, unless it is later already."""
        deadline_s = self._clock() + remaining_s
        lease = self._leases.get(lease_id)
        if lease is None:
            self._leases[lease_id] = _Lease(ttl_s, deadline_s)
        elif deadline_s > lease.deadline_s:
            lease.deadline_s = deadline_s
        else:
            return
        heapq.heappush(self._heap, (deadline_s, lease_id))
        if len(self._heap) > 2 * len(self._leases) + EXPIRE_BATCH_MAX:
            self._rebuild_heap()

    def _rebuild_heap(self) -> None:
        self._heap = [(lease.deadline_s, lease_id) for lease_id, lease in self._leases.items()]
        heapq.heapify(self._heap)
