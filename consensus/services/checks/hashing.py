"""Hashes the state at indexes on which the members agree without a message.

A member hashes its state before the first command whose timestamp reaches a multiple of its
interval, or shortly after that time if there is no such command. Intervals are powers of two, so
the times of a member with a long interval are times of all others, too. The interval grows until
hashing takes at most ``CPU_SHARE`` of the process's CPU time.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Collection, Mapping
from concurrent.futures import Future
from functools import partial
from typing import TYPE_CHECKING, Final

from consensus.codec.state.hashing import DeferredHashes
from consensus.errors import DataDamaged
from consensus.runtime.concurrency.steps import wait_step
from consensus.runtime.logerrors import without_program_messages
from consensus.runtime.logs import get_logger
from consensus.services.reports.table import StateHashes
from consensus.statemachine import Hashes, StateSnapshot, Steps, T, digest_steps

if TYPE_CHECKING:
    from consensus.machines.router import Router

log = get_logger(__name__)

CPU_SHARE: Final = 0.02
INTERVAL_MS_MIN: Final = 1024
INTERVAL_MS_MAX: Final = 2**26
"""About 19 hours."""
NEGLIGIBLE_SHARE: Final = 0.001
"""Share of the elapsed time that hashing may also take in an idle process."""
HURRIED_SHARE: Final = 0.25
"""Share of the elapsed time that hashing may take while a difference awaits its confirmation."""

_NEVER: Final = 2**62


def interval_ms(cost_s: float, cpu_load: float) -> int:
    """Return the interval for hashes of that cost, in a process that uses that share of a core."""
    return _interval_for(cost_s, max(CPU_SHARE * min(cpu_load, 1), NEGLIGIBLE_SHARE))


def _interval_for(cost_s: float, share: float) -> int:
    needed_ms = 1000 * cost_s / share
    interval = INTERVAL_MS_MIN
    while interval < min(needed_ms, INTERVAL_MS_MAX):
        interval *= 2
    return interval


def complete_steps(result: Hashes) -> Steps[Mapping[str, bytes]]:
    """Return the hash of each part for any result of ``StateMachine.hash_steps``."""
    if isinstance(result, StateSnapshot):
        return {"": (yield from digest_steps(result))}
    if isinstance(result, Future):
        try:
            yield result
        finally:
            result.cancel()  # if the member stops meanwhile
        return dict(result.result())
    if isinstance(result, DeferredHashes):
        yield from result.steps()
    return result


class StateHasher:
    """Hashes the machines of one member, in two stages; commands wait for the first one only.

    Args:
        router: the machines.
        clock_ms: the member's clock.
        hash_steps: returns the ``hash_steps`` of a machine, by its name.
        storable: receives a machine's name and why its state cannot be stored, or "".
    """

    def __init__(
        self,
        router: Router,
        clock_ms: Callable[[], int],
        hash_steps: Callable[[str], Steps[Hashes]],
        storable: Callable[[str, str], None],
    ) -> None:
        self._router = router
        self._clock_ms = clock_ms
        self._hash_steps = hash_steps
        self._storable = storable
        self.due_ms = _NEVER
        self.seconds = 0.0
        """Total cost."""
        self._interval_ms = INTERVAL_MS_MIN
        self._cost_s = 0.0
        self.is_hurried = False
        """Whether the next hash is due early, and is wanted even if the state has not changed."""
        self._begun: tuple[int, dict[str, Hashes]] | None = None
        self.is_stale = False
        """Whether the state was replaced since the last ``begin_steps``."""
        self.was_hurried = False
        """Whether the last ``begin_steps`` was hurried."""
        self.hashed_clock_ms = 0
        """The timestamp of the last command before ``begin_steps``."""
        self._measured = time.monotonic(), time.process_time(), 0.0

    @property
    def is_busy(self) -> bool:
        """Whether a hash waits for ``finish``. No further hash may begin until then."""
        return self._begun is not None

    def schedule(self) -> None:
        """Set ``due_ms`` to the next multiple of the interval."""
        if self._begun is None:
            hurried_ms = _interval_for(self._cost_s, HURRIED_SHARE)
            interval = min(hurried_ms, self._interval_ms) if self.is_hurried else self._interval_ms
            self.due_ms = (self._clock_ms() // interval + 1) * interval

    def hurry(self) -> None:
        """Shorten the interval for one hash."""
        due_ms, self.is_hurried = self.due_ms, True
        self.schedule()
        self.due_ms = min(self.due_ms, due_ms)

    def begin_steps(self, index: int, clock_ms: int) -> Steps[None]:
        """Do the part of the work during which the state at ``index`` must not change."""
        self.is_stale = False
        self.was_hurried, self.is_hurried = self.is_hurried, False
        results: dict[str, Hashes] = {}
        try:
            for name in self._router.adapters:
                try:
                    results[name] = yield from self._timed(self._hash_steps(name))
                except Exception as error:
                    self._failed(name, error)
        except BaseException:
            _release(results)
            raise
        self.due_ms, self._begun, self.hashed_clock_ms = _NEVER, (index, results), clock_ms
        for result in results.values():
            if isinstance(result, Future):
                result.add_done_callback(
                    partial(self._add_time_since, time.monotonic(), time.process_time())
                )

    def _add_time_since(self, began_s: float, cpu_s: float, _: object) -> None:
        """Add the time of another thread, without what it has waited for other processes."""
        self.seconds += min(time.monotonic() - began_s, time.process_time() - cpu_s)

    async def finish(self) -> tuple[int, StateHashes] | None:
        """Return the index and the hashes of ``begin_steps``, if it has run."""
        if self._begun is None:
            return None
        index, results = self._begun
        hashes: StateHashes = {}
        for name in list(results):
            try:
                parts = await self._resolve(results.pop(name))
                hashes[name] = _texts(parts)
                self._storable(name, "")
            except DataDamaged:
                raise
            except Exception as error:
                self._failed(name, error)
        self._begun = None
        now = time.monotonic(), time.process_time(), self.seconds
        elapsed_s, cpu_s, cost_s = (new - old for new, old in zip(now, self._measured, strict=True))
        self._interval_ms = interval_ms(cost_s, (cpu_s - cost_s) / max(elapsed_s, 1e-3))
        self._measured, self._cost_s = now, cost_s
        self.schedule()
        return None if self.is_stale else (index, hashes)

    def memory_steps(self, names: Collection[str] = ()) -> Steps[StateHashes]:
        """Return the hashes of these machines in memory, or of all. Commands wait meanwhile."""
        return self.current_steps(
            [name for name in self._router.in_memory if name in names or not names]
        )

    def current_steps(self, names: Collection[str]) -> Steps[StateHashes]:
        """Return the hashes of these machines. Commands wait meanwhile."""
        hashes: StateHashes = {}
        for name in names:
            with contextlib.suppress(Exception):  # ``finish`` reports it
                result = yield from self._router.adapters[name].hash_steps()
                hashes[name] = _texts((yield from complete_steps(result)))
        return hashes

    def close(self) -> None:
        if self._begun is not None:
            _release(self._begun[1])
        self.due_ms, self._begun = _NEVER, None

    async def _resolve(self, result: Hashes) -> Mapping[str, bytes]:
        steps = self._timed(complete_steps(result))
        try:
            while True:
                await wait_step(next(steps))
        except StopIteration as end:
            return dict(end.value)
        finally:
            steps.close()

    def _timed(self, steps: Steps[T]) -> Steps[T]:
        try:
            while True:
                began_s = time.thread_time()
                try:
                    step = next(steps)
                except StopIteration as end:
                    value: T = end.value
                    return value
                finally:
                    self.seconds += time.thread_time() - began_s
                yield step
        finally:
            steps.close()

    def _failed(self, name: str, error: Exception) -> None:
        if self._router.adapters[name].storage.is_unstorable(error):
            self._storable(name, without_program_messages(error))
        else:
            log.info("a state was not hashed", machine=name, error=type(error).__name__)


def _texts(parts: Mapping[str, bytes]) -> dict[str, str]:
    return {part: digest[:12].hex() for part, digest in parts.items()}


def _release(results: dict[str, Hashes]) -> None:
    while results:
        if isinstance(result := results.popitem()[1], StateSnapshot):
            result.release()
