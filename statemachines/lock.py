"""Distributed locks with fencing tokens.

A lock that expires does not exclude a second holder by itself: a process that was paused for longer
than its time to live continues as if it still held the lock. Fencing tokens solve this. Each grant
has a larger token than all earlier ones, the holder sends it with every write, and the store
refuses tokens that are smaller than the largest it has seen.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator
from itertools import islice
from typing import Any, ClassVar, Final

import attrs

from consensus import command, context, query
from consensus.calls.wakeups import SIGNALLED
from consensus.machines.signatures.encoding import call_endings
from statemachines.checks import DELAY_MS_MAX, TTL_MS_MAX, check_integer, check_text, check_ttl_ms
from statemachines.holders import NAMES_MAX, HolderMachine
from statemachines.rows import Rows

_GAUGES_MAX: Final = 100
"""Periodic tasks in the metrics."""
_RETIRED_MS: Final = 30 * 86_400_000
"""A task is left out of the metrics if its lock is free, and its last run is older than this."""


class Locks(HolderMachine):
    """Distributed locks with a TTL and fencing tokens, identified by name.

    ::

        locks = replica.replicate(Locks())
        with replica:
            lock = locks.acquire(name="disk", owner="host-1", ttl_ms=10_000, wait_ms=60_000)
            if lock["held"]:
                store.write(data, fence=lock["token"])  # the store refuses smaller tokens
                locks.release(name="disk", token=lock["token"])

    Guarantees: a lock has at most one holder, tokens strictly increase across all locks, and
    waiting owners get the lock in the order in which they asked for it.

    A holder must track the TTL on its own monotonic clock, starting before it sends ``acquire`` or
    ``renew``. Leave a safety margin, because the group's clock can run up to 1 % faster (see
    ``consensus.runtime.clock``).

    Give each process or task its own ``owner``, such as a UUID. Callers that pass the same owner
    count as the same holder.
    """

    thing = "lock"
    _raftyard_renewals = call_endings("renew", "finish_run")
    _raftyard_releases = call_endings("release", "cancel")
    _raftyard_wakeups: ClassVar = {"is_waiting": (SIGNALLED, ("name", "owner"))}

    def reset(self) -> None:
        super().reset()
        self._last_runs: dict[str, int] = {}  # the least recent first

    def _raftyard_postpone(self, by_ms: int) -> None:
        super()._raftyard_postpone(by_ms)
        for name in self._last_runs:  # a downtime counts towards an interval
            self._last_runs[name] += min(by_ms, 0)

    def _raftyard_gauges(self, now_ms: int) -> Iterator[tuple[str, str, float]]:
        """List the tasks whose lock is held, the oldest run first, and then the most recent ones.

        A lock with waiters is always held.
        """
        runs = self._last_runs
        live = self._holders.keys() & runs.keys()
        names = heapq.nsmallest(_GAUGES_MAX, sorted(live), key=runs.__getitem__)
        recent = islice(reversed(runs), _GAUGES_MAX)
        names += [it for it in recent if it not in live and now_ms - runs[it] <= _RETIRED_MS]
        for name in names[:_GAUGES_MAX]:
            yield "singleton_age_seconds", name, max(now_ms - runs[name], 0) / 1000

    def dump(self) -> Rows:
        rows = super().dump()
        if not self._last_runs:
            return rows
        return attrs.evolve(rows, head=[rows.head, [*self._last_runs.items()]])

    def load_head(self, head: Any) -> None:
        if isinstance(head, list):
            head, self._last_runs = head[0], dict(head[1])
        super().load_head(head)

    @command
    def acquire(
        self, name: str, owner: str, ttl_ms: int, wait_ms: int = 0, answer_ms: int = 0
    ) -> dict[str, Any]:
        """Acquire the lock for ``ttl_ms``, or join its queue for up to ``wait_ms``.

        The call does not block. Call it again to find out whether the lock has been granted.
        Calling again renews the lock if you hold it, and keeps your place if you are waiting.

        A holder should use ``renew`` instead. In a busy group, ``acquire`` waits behind other
        commands, and the lock can expire meanwhile; ``renew`` goes ahead of them.

        Pass ``answer_ms`` to have dead waiters detected. Once ``is_waiting`` becomes false, you
        must call ``acquire`` again within that time. Otherwise you lose your place in the queue, or
        the lock if it was granted in the meantime.

        Returns:
            A dictionary. If ``held`` is true, it has ``token`` and ``expires_ms``. Otherwise it has
            ``holder``, ``expires_ms`` and the ``place`` in the queue (1 means next, and 0 means not
            queued).
        """
        check_text("name", name)
        check_text("owner", owner)
        check_ttl_ms("ttl_ms", ttl_ms)
        check_integer("wait_ms", wait_ms, 0, TTL_MS_MAX)
        check_integer("answer_ms", answer_ms, 0, ttl_ms)
        standing = self.ask(name, owner, ttl_ms, wait_ms, "null", answer_ms)
        standing.pop("data", None)
        return standing

    @command
    def renew(self, name: str, token: int, owner: str | None = None) -> dict[str, Any]:
        """Extend the lock by another TTL, and return ``expires_ms``.

        Raises ``Refused`` if the lock has expired.

        If you pass ``owner``, it must be the one that got the token.
        """
        self.check_owner(check_text("name", name), token, owner)
        return {"expires_ms": context.epoch_ms(self.renew_by(name, token).expires_ms)}

    @command
    def release(self, name: str, token: int, owner: str | None = None) -> dict[str, Any]:
        """Release the lock, and return the ``next`` holder, which may be None.

        Raises ``Refused`` if the lock has expired.
        """
        self.check_owner(check_text("name", name), token, owner)
        return {"next": self.release_by(name, token)}

    @command
    def cancel(self, name: str, owner: str) -> dict[str, Any]:
        """Remove ``owner`` from the queue.

        In the result, ``waited`` says whether it was in the queue.
        """
        return {"waited": self.leave(check_text("name", name), check_text("owner", owner))}

    @command
    def next_run(self, name: str, token: int, owner: str, interval_ms: int) -> dict[str, int]:
        """Return ``wait_ms``, the time until the lock's periodic task is due again.

        The task is due ``interval_ms`` after the last ``finish_run``. Raises ``Refused`` unless
        ``owner`` holds the lock.
        """
        self.check_owner(check_text("name", name), token, owner)
        check_integer("interval_ms", interval_ms, 0, DELAY_MS_MAX)
        if name not in self._last_runs:
            return {"wait_ms": 0}
        return {"wait_ms": max(self._last_runs[name] + interval_ms - self.entry.clock_ms, 0)}

    @command
    def finish_run(self, name: str, token: int, owner: str) -> None:
        """Record that the lock's holder has finished a run of its periodic task.

        These records are kept for the 10,000 most recent lock names.
        """
        self.check_owner(check_text("name", name), token, owner)
        self._last_runs.pop(name, None)
        self._last_runs[name] = self.entry.clock_ms
        if len(self._last_runs) > NAMES_MAX:
            del self._last_runs[next(iter(self._last_runs))]

    @query
    def is_waiting(self, name: str, owner: str) -> bool:
        """Return whether ``owner`` is in the queue and need not call ``acquire`` again yet.

        Watching this query costs nothing while the lock passes between other owners.
        """
        waiters = self._waiters.get(name, ())
        return any(each.owner == owner and not each.must_answer() for each in waiters)

    @query
    def holder(self, name: str) -> dict[str, Any] | None:
        """Return the current holder of a lock, or None if the lock is free.

        The result contains ``owner``, ``token``, ``expires_ms``, and the ``waiters`` in queue
        order.
        """
        found = self.describe(check_text("name", name))
        if found is None:
            return None
        holder, waiters = found
        return {
            "owner": holder.owner,
            "token": holder.token,
            "expires_ms": context.epoch_ms(holder.expires_ms),
            "waiters": waiters,
        }
