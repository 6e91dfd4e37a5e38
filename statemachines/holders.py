"""Base class of ``Locks`` and ``Elections``: each name has one holder and a queue of owners."""

from __future__ import annotations

import json
from typing import Any, Final

import attrs

from consensus import Refused, context
from consensus.calls.wakeups import signal
from statemachines.checks import check_integer
from statemachines.rows import Rows
from statemachines.timed import Key, TimedMachine, next_token
from statemachines.waiters import Waiter, load_waiter, new_waiter

NAMES_MAX: Final = 10_000
"""Names with a holder."""

WAITERS_MAX: Final = 256
"""Waiting owners of one name."""

TOKEN_MAX: Final = 2**63


@attrs.frozen(slots=True)
class Holder:
    """The holder of a name; ``data`` is JSON that it publishes."""

    owner: str
    token: int
    expires_ms: int
    ttl_ms: int
    data: str


class HolderMachine(TimedMachine):
    """A state machine in which each name has at most one holder, with a TTL and a fencing token.

    When the holder releases the name or expires, the first waiting owner becomes the holder, with a
    larger token.
    """

    #: What messages call a name and a token: "lock" and "token", "election" and "term".
    thing = "name"
    grant = "token"

    def reset(self) -> None:
        super().reset()
        self._holders: dict[str, Holder] = {}
        self._waiters: dict[str, tuple[Waiter, ...]] = {}
        self._last_token = 0

    def lapse(self, key: Key, now_ms: int) -> None:
        name, *waiter = key
        if waiter:
            self._drop_waiter(name, waiter[0])
        else:
            for each in self._waiters.get(name, ()):
                if (asked := each.asked_to_answer(now_ms)) is not each:
                    self._set_waiter(name, asked)
                    signal(self, name, each.owner)
            self._grant_to_next(name, now_ms)

    def _raftyard_postpone(self, by_ms: int) -> None:
        for name, holder in self._holders.items():
            self._set_holder(name, attrs.evolve(holder, expires_ms=holder.expires_ms + by_ms))
            for waiter in self._waiters.get(name, ()):
                self._set_waiter(name, waiter.postponed(by_ms))

    def dump(self) -> Rows:
        waiters = self._waiters
        table = {name: (held, waiters.get(name, ())) for name, held in self._holders.items()}
        return Rows.of(self._last_token, table)

    def load_head(self, head: Any) -> None:
        self._last_token = head

    def load_row(self, key: Any, row: Any) -> None:
        holder, waiters = row
        self._set_holder(key, Holder(*holder))
        for waiter in waiters:
            self._set_waiter(key, load_waiter(waiter))

    # -- for subclasses, which have checked the arguments ---------------------------------------

    def ask(
        self, name: str, owner: str, ttl_ms: int, wait_ms: int, data: str, answer_ms: int = 0
    ) -> dict[str, Any]:
        """Acquire or renew ``name``, or wait for it for up to ``wait_ms``."""
        now_ms = self.entry.clock_ms
        holder = self._holders.get(name)
        if holder is None:
            if len(self._holders) >= NAMES_MAX:
                raise Refused(f"{NAMES_MAX} {self.thing}s are held; release some first")
            self._grant(name, owner, ttl_ms, data, now_ms + ttl_ms)
        elif holder.owner == owner:
            self._set_holder(name, Holder(owner, holder.token, now_ms + ttl_ms, ttl_ms, data))
        elif wait_ms:
            self._set_waiter(name, new_waiter(owner, now_ms + wait_ms, ttl_ms, data, answer_ms))
        return self._owner_status(name, owner)

    def check_owner(self, name: str, token: Any, owner: str | None) -> None:
        """Raise ``Refused`` if the holder's token is presented by a different owner."""
        if owner is not None and (holder := self._held_by(name, token)).owner != owner:
            raise Refused(f"{owner} does not hold {self.thing} {name!r}; {holder.owner} does")

    def renew_by(self, name: str, token: Any) -> Holder:
        """Renew the holder's TTL. Raises ``Refused`` unless ``token`` is the holder's token."""
        holder = self._held_by(name, token)
        renewed = attrs.evolve(holder, expires_ms=self.entry.clock_ms + holder.ttl_ms)
        self._set_holder(name, renewed)
        return renewed

    def release_by(self, name: str, token: Any) -> str | None:
        """Release ``name``, and return the next holder or None.

        Raises ``Refused`` unless ``token`` is the holder's token.
        """
        self._held_by(name, token)
        self.deadlines.cancel((name,))
        self._grant_to_next(name, self.entry.clock_ms)
        successor = self._holders.get(name)
        return successor.owner if successor else None

    def leave(self, name: str, owner: str) -> bool:
        """Remove a waiting owner; return whether it was waiting."""
        self.deadlines.cancel((name, owner))
        return self._drop_waiter(name, owner)

    def describe(self, name: str) -> tuple[Holder, list[str]] | None:
        """Return the holder and the waiting owners of ``name``, or None."""
        holder = self._holders.get(name)
        return (holder, self._waiting(name)) if holder else None

    def _owner_status(self, name: str, owner: str) -> dict[str, Any]:
        holder = self._holders[name]
        if holder.owner == owner:
            return {
                "held": True,
                "token": holder.token,
                "expires_ms": context.epoch_ms(holder.expires_ms),
            }
        waiting = self._waiting(name)
        return {
            "held": False,
            "holder": holder.owner,
            "expires_ms": context.epoch_ms(holder.expires_ms),
            "data": json.loads(holder.data),
            "place": waiting.index(owner) + 1 if owner in waiting else 0,
        }

    def _waiting(self, name: str) -> list[str]:
        return [waiter.owner for waiter in self._waiters.get(name, ())]

    def _held_by(self, name: str, token: Any) -> Holder:
        check_integer(self.grant, token, 1, TOKEN_MAX)
        holder = self._holders.get(name)
        if holder is None or holder.token != token:
            now = (
                f"{holder.owner} does, by {self.grant} {holder.token}" if holder else "nobody does"
            )
            raise Refused(f"{self.grant} {token} does not hold {self.thing} {name!r}; {now}")
        return holder

    def _grant(self, name: str, owner: str, ttl_ms: int, data: str, expires_ms: int) -> None:
        self._last_token = next_token(self, self._last_token)
        self._set_holder(name, Holder(owner, self._last_token, expires_ms, ttl_ms, data))

    def _set_holder(self, name: str, holder: Holder) -> None:
        self._holders[name] = holder
        self.deadlines.set((name,), holder.expires_ms)

    def _set_waiter(self, name: str, waiter: Waiter) -> None:
        waiters = self._waiters.get(name, ())
        if any(other.owner == waiter.owner for other in waiters):
            waiters = tuple(waiter if w.owner == waiter.owner else w for w in waiters)
        elif len(waiters) >= WAITERS_MAX:
            raise Refused(f"{WAITERS_MAX} owners wait for {self.thing} {name!r} already")
        else:
            waiters = (*waiters, waiter)
        self._waiters[name] = waiters
        self.deadlines.set((name, waiter.owner), waiter.gives_up_ms)

    def _drop_waiter(self, name: str, owner: str) -> bool:
        waiters = self._waiters.get(name, ())
        left = tuple(waiter for waiter in waiters if waiter.owner != owner)
        if left:
            self._waiters[name] = left
        else:
            self._waiters.pop(name, None)
        signal(self, name, owner)
        return len(left) < len(waiters)

    def _grant_to_next(self, name: str, now_ms: int) -> None:
        """Let the first waiter that has not given up hold ``name``."""
        del self._holders[name]
        for waiter in self._waiters.get(name, ()):
            self.leave(name, waiter.owner)
            if waiter.gives_up_ms > now_ms:
                self._grant(
                    name, waiter.owner, waiter.ttl_ms, waiter.data, waiter.grant_ends_ms(now_ms)
                )
                return
