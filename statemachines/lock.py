"""Distributed locks with fencing tokens.

A lock that expires does not exclude a second holder by itself: a process that was paused for longer
than its time to live continues as if it still held the lock. Fencing tokens solve this. Each grant
has a larger token than all earlier ones, the holder sends it with every write, and the store
refuses tokens that are smaller than the largest it has seen.
"""

from __future__ import annotations

from typing import Any

from consensus import command, query
from statemachines.checks import TTL_MS_MAX, check_integer, check_text, check_ttl_ms
from statemachines.holders import HolderMachine


class Locks(HolderMachine):
    """Named locks.

    ::

        locks = replica.replicate(Locks())
        with replica:
            lock = locks.acquire(name="disk", owner="host-1", ttl_ms=10_000, wait_ms=60_000)
            if lock["held"]:
                store.write(data, fence=lock["token"])  # the store refuses smaller tokens
                locks.release(name="disk", token=lock["token"])

    Guarantees: a lock has at most one holder; tokens strictly increase over all locks; waiting
    owners get the lock in order. A holder must measure its time to live on its own monotonic clock,
    from before it sent ``acquire`` or ``renew``, with some margin: the log's clock may run up to
    1 % faster (see ``consensus.runtime.clock``).

    Each process or task needs its own ``owner``, such as a UUID: equal owners are the same holder.
    """

    thing = "lock"

    @command
    def acquire(self, name: str, owner: str, ttl_ms: int, wait_ms: int = 0) -> dict[str, Any]:
        """Acquire the lock for ``ttl_ms``, or wait in its queue for up to ``wait_ms``.

        Call it again to find out whether the lock was granted. A repeated call renews the lock of
        the holder, and keeps the place of a waiting owner.

        Returns:
            ``held``: true with ``token`` and ``expires_ms``, or false with ``holder``,
            ``expires_ms`` and the ``place`` in the queue (1 is next, 0: does not wait).
        """
        check_text("name", name)
        check_text("owner", owner)
        check_ttl_ms("ttl_ms", ttl_ms)
        check_integer("wait_ms", wait_ms, 0, TTL_MS_MAX)
        standing = self.ask(name, owner, ttl_ms, wait_ms, "null")
        standing.pop("data", None)
        return standing

    @command
    def renew(self, name: str, token: int) -> dict[str, Any]:
        """Keep the lock for another time to live; returns ``expires_ms``. Refused if expired."""
        return {"expires_ms": self.renew_by(check_text("name", name), token).expires_ms}

    @command
    def release(self, name: str, token: int) -> dict[str, Any]:
        """Release the lock; returns the ``next`` holder or None. Refused if expired."""
        return {"next": self.release_by(check_text("name", name), token)}

    @command
    def cancel(self, name: str, owner: str) -> dict[str, Any]:
        """Leave the queue; returns ``waited``, whether ``owner`` was in it."""
        return {"waited": self.leave(check_text("name", name), check_text("owner", owner))}

    @query
    def holder(self, name: str) -> dict[str, Any] | None:
        """Return ``owner``, ``token``, ``expires_ms`` and ``waiters`` in order, or None."""
        found = self.describe(check_text("name", name))
        if found is None:
            return None
        holder, waiters = found
        return {
            "owner": holder.owner,
            "token": holder.token,
            "expires_ms": holder.expires_ms,
            "waiters": waiters,
        }
