"""Replicated counting semaphores."""

from __future__ import annotations

from typing import Any, ClassVar, Final

import attrs

from consensus import Refused, command, context, query
from consensus.calls.wakeups import SIGNALLED, signal
from consensus.machines.signatures.encoding import call_endings
from statemachines.checks import TTL_MS_MAX, check_integer, check_text, check_ttl_ms
from statemachines.rows import Rows
from statemachines.timed import Key, TimedMachine, next_token
from statemachines.waiters import Waiter, load_waiter, new_waiter

SEMAPHORES_MAX: Final = 10_000
"""Semaphores in one machine."""

PERMITS_MAX: Final = 1_000_000
"""Permits of one semaphore."""

HOLDERS_MAX: Final = 10_000
"""Holders and waiting owners of all semaphores together."""

TOKEN_MAX: Final = 2**63


@attrs.frozen(slots=True)
class Grant:
    """The permits of one owner."""

    owner: str
    token: int
    permits: int
    expires_ms: int
    ttl_ms: int


class Semaphores(TimedMachine):
    """Named counting semaphores whose permits expire.

    ::

        semaphores = replica.replicate(Semaphores())
        with replica:
            semaphores.configure(name="licences", permits=3)
            grant = semaphores.acquire(name="licences", owner="host-1", ttl_ms=10_000)
            if grant["held"]:
                semaphores.release(name="licences", token=grant["token"])

    Guarantees: a semaphore never grants more permits than you configured, waiting owners are served
    in order, and fencing tokens strictly increase (see ``Locks`` for how to use them). If you
    reduce the number of permits, the new limit takes effect as holders release theirs.
    """

    _raftyard_renewals = call_endings("renew")
    _raftyard_releases = call_endings("release", "cancel")
    _raftyard_wakeups: ClassVar = {"is_waiting": (SIGNALLED, ("name", "owner"))}

    def reset(self) -> None:
        super().reset()
        self._limits: dict[str, int] = {}
        self._grants: dict[str, dict[str, Grant]] = {}
        self._waiters: dict[str, dict[str, Waiter]] = {}  # their data is the number of permits
        self._last_token = 0

    @command
    def configure(self, name: str, permits: int) -> dict[str, int]:
        """Create a semaphore or change its number of permits; 0 removes it.

        Returns:
            A dictionary with the number of ``permits`` and how many of them are ``available``.
        """
        check_text("name", name)
        check_integer("permits", permits, 0, PERMITS_MAX)
        if permits == 0:
            if self._grants.get(name):
                raise Refused(f"semaphore {name!r} is still held; it cannot be removed yet")
            self._limits.pop(name, None)
            return {"permits": 0, "available": 0}
        if name not in self._limits and len(self._limits) >= SEMAPHORES_MAX:
            raise Refused(f"there are {SEMAPHORES_MAX} semaphores already; remove some first")
        self._limits[name] = permits
        self._serve(name, self.entry.clock_ms)
        return {"permits": permits, "available": self._available(name)}

    @command
    def acquire(
        self,
        name: str,
        owner: str,
        ttl_ms: int,
        permits: int = 1,
        wait_ms: int = 0,
        answer_ms: int = 0,
    ) -> dict[str, Any]:
        """Acquire the requested number of ``permits``, either all of them or none.

        If ``owner`` already holds permits, the call renews them. ``wait_ms`` and ``answer_ms`` work
        as in ``Locks.acquire``. If you pass neither, the call takes available permits even while
        other owners are waiting for a larger number.

        A holder should renew with ``renew``. In a busy group, ``acquire`` waits behind other
        commands, and the permits can expire meanwhile; ``renew`` goes ahead of them.

        Returns:
            A dictionary with ``held`` and the number of ``available`` permits. If the permits were
            granted, it also contains ``token`` and ``expires_ms``.
        """
        limit = self._limit(name)
        check_text("owner", owner)
        check_ttl_ms("ttl_ms", ttl_ms)
        check_integer("permits", permits, 1, PERMITS_MAX)
        check_integer("wait_ms", wait_ms, 0, TTL_MS_MAX)
        check_integer("answer_ms", answer_ms, 0, ttl_ms)
        if permits > limit:
            raise Refused(f"semaphore {name!r} has {limit} permits in all, not {permits}")
        held = self._grants.get(name, {}).get(owner)
        if held is not None and held.permits != permits:
            raise Refused(f"{owner!r} holds {held.permits} permits already; release them first")
        if held is None:
            waiters = self._waiters.get(name, {})
            is_behind = (wait_ms or answer_ms) and next(iter(waiters), owner) != owner
            must_wait = is_behind or permits > self._available(name)
            if must_wait and not wait_ms:
                return {"held": False, "available": self._available(name)}
            if len(self.deadlines) >= HOLDERS_MAX and owner not in waiters:
                raise Refused(f"there are {HOLDERS_MAX} holders already")
            if must_wait:
                gives_up_ms = self.entry.clock_ms + wait_ms
                self._set_waiter(name, new_waiter(owner, gives_up_ms, ttl_ms, permits, answer_ms))
                return {"held": False, "available": self._available(name)}
            self._drop_waiter(name, owner)
            self._last_token = next_token(self, self._last_token)
        token = held.token if held else self._last_token
        grant = Grant(owner, token, permits, self.entry.clock_ms + ttl_ms, ttl_ms)
        self._set(name, grant)
        self._serve(name, self.entry.clock_ms)
        return {
            "held": True,
            "token": token,
            "expires_ms": context.epoch_ms(grant.expires_ms),
            "available": self._available(name),
        }

    @command
    def renew(self, name: str, token: int, owner: str | None = None) -> dict[str, int]:
        """Extend the permits by another TTL, and return ``expires_ms``.

        Raises ``Refused`` if the permits have expired.

        Pass ``owner`` here and to ``release``; see ``Locks.renew``.
        """
        grant = self._held(name, token, owner)
        renewed = attrs.evolve(grant, expires_ms=self.entry.clock_ms + grant.ttl_ms)
        self._set(name, renewed)
        return {"expires_ms": context.epoch_ms(renewed.expires_ms)}

    @command
    def release(self, name: str, token: int, owner: str | None = None) -> dict[str, int]:
        """Release the permits, and return how many are now ``available``.

        Raises ``Refused`` if the permits have expired.
        """
        grant = self._held(name, token, owner)
        self.deadlines.cancel((name, grant.owner))
        self._drop(name, grant.owner)
        self._serve(name, self.entry.clock_ms)
        return {"available": self._available(name)}

    @command
    def cancel(self, name: str, owner: str) -> dict[str, bool]:
        """Remove ``owner`` from the queue.

        In the result, ``waited`` says whether it was in the queue.
        """
        waited = self._drop_waiter(check_text("name", name), check_text("owner", owner))
        self._serve(name, self.entry.clock_ms)
        return {"waited": waited}

    @query
    def is_waiting(self, name: str, owner: str) -> bool:
        """See ``Locks.is_waiting``."""
        waiter = self._waiters.get(name, {}).get(owner)
        return waiter is not None and not waiter.must_answer()

    @query
    def status(self, name: str) -> dict[str, Any]:
        """Return the counts of ``permits`` and ``available`` permits, and the ``holders``.

        The holders are sorted by token.
        """
        limit = self._limit(name)
        grants = sorted(self._grants.get(name, {}).values(), key=lambda grant: grant.token)
        return {
            "permits": limit,
            "available": self._available(name),
            "holders": [
                {"owner": grant.owner, "token": grant.token, "permits": grant.permits}
                for grant in grants
            ],
        }

    def lapse(self, key: Key, now_ms: int) -> None:
        name, owner = key
        if not self._drop_waiter(name, owner):
            self._drop(name, owner)
            for waiter in [*self._waiters.get(name, {}).values()]:
                self._set_waiter(name, waiter.asked_to_answer(now_ms))
                signal(self, name, waiter.owner)
        self._serve(name, now_ms)

    def _raftyard_postpone(self, by_ms: int) -> None:
        for name, grants in self._grants.items():
            for grant in grants.values():
                self._set(name, attrs.evolve(grant, expires_ms=grant.expires_ms + by_ms))
            for waiter in self._waiters.get(name, {}).values():
                self._set_waiter(name, waiter.postponed(by_ms))

    def dump(self) -> Rows:
        grants = self._grants
        table: dict[str, tuple[Any, ...]] = {
            name: (limit, {**grants.get(name, {})}) for name, limit in self._limits.items()
        }
        for name, waiters in self._waiters.items():
            table[name] += tuple(waiters.values())
        return Rows.of(self._last_token, table)

    def load_head(self, head: Any) -> None:
        self._last_token = head

    def load_row(self, key: Any, row: Any) -> None:
        self._limits[key], grants, *waiters = row
        for fields in waiters:
            self._set_waiter(key, load_waiter(fields))
        for fields in grants.values():
            self._set(key, Grant(*fields))

    def _limit(self, name: Any) -> int:
        limit = self._limits.get(check_text("name", name))
        if limit is None:
            raise Refused(f"there is no semaphore {name!r}; configure it first")
        return limit

    def _available(self, name: str) -> int:
        held = sum(grant.permits for grant in self._grants.get(name, {}).values())
        return max(0, self._limits[name] - held)

    def _held(self, name: Any, token: Any, owner: str | None) -> Grant:
        check_text("name", name)
        check_integer("token", token, 1, TOKEN_MAX)
        for grant in self._grants.get(name, {}).values():
            if grant.token == token and owner in (None, grant.owner):
                return grant
        raise Refused(f"token {token} does not hold permits of semaphore {name!r}")

    def _serve(self, name: str, now_ms: int) -> None:
        """Grant permits to the waiting owners in order, as long as there are enough."""
        while name in self._waiters:
            waiter = next(iter(self._waiters[name].values()))
            is_valid = waiter.gives_up_ms > now_ms and waiter.data <= self._limits[name]
            if is_valid and waiter.data > self._available(name):
                return
            self._drop_waiter(name, waiter.owner)
            if is_valid:
                self._last_token = next_token(self, self._last_token)
                token, ends_ms = self._last_token, waiter.grant_ends_ms(now_ms)
                self._set(name, Grant(waiter.owner, token, waiter.data, ends_ms, waiter.ttl_ms))

    def _set_waiter(self, name: str, waiter: Waiter) -> None:
        self._waiters.setdefault(name, {})[waiter.owner] = waiter
        self.deadlines.set((name, waiter.owner), waiter.gives_up_ms)

    def _drop_waiter(self, name: str, owner: str) -> bool:
        if self._waiters.get(name, {}).pop(owner, None) is None:
            return False
        if not self._waiters[name]:
            del self._waiters[name]
        self.deadlines.cancel((name, owner))
        signal(self, name, owner)
        return True

    def _set(self, name: str, grant: Grant) -> None:
        self._grants.setdefault(name, {})[grant.owner] = grant
        self.deadlines.set((name, grant.owner), grant.expires_ms)

    def _drop(self, name: str, owner: str) -> None:
        del self._grants[name][owner]
        if not self._grants[name]:
            del self._grants[name]
