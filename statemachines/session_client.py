"""The client of a ``SessionMachine``: repeats commands without applying them twice."""

from __future__ import annotations

import asyncio
import time
from typing import Any, Final

from consensus import (
    Applied,
    ConsensusError,
    Consistency,
    OutcomeUnknown,
    ProposalDropped,
    QueueFull,
    Refused,
)
from consensus.machines.outcomes.results import raise_failure
from consensus.runtime.timeouts import PROPOSE_TIMEOUT_S, READ_TIMEOUT_S
from consensus.types import Caller
from statemachines.sessions import (
    ANSWERS_MAX,
    SESSION_TTL_MS,
    encode_close,
    encode_open,
    encode_run,
)

RETRY_S: Final = 0.05
"""Seconds before a command is sent again."""


class SessionEnded(ConsensusError):
    """The session has expired or was closed. The command was not applied: use a new ``Session``."""


class Session:
    """A session with a group that replicates a ``SessionMachine``.

    ``propose`` retries a command until its outcome is known, and the state machine applies it only
    once. New code does not need sessions, because the proxies of a ``Replica`` or a client already
    deduplicate calls.

    The group cannot check calls that go through a session, or calls to a subclass that overrides
    ``apply``. In both cases, the recipes fall back to a simpler set of commands:

    - Releasing a lock wakes all waiters, each dead waiter delays the others by ``ttl_s``, and
      semaphores have no queue.
    - ``push(delay_ms=...)`` and ``job.fail()`` raise ``InvalidCommand``. After ``fail``, the job
      returns to the queue when ``ttl_s`` has passed.
    - ``job.release(delay_s=...)`` keeps the job claimed during the delay, for at most one day.
    - ``deliveries_max`` has no effect, and a ``singleton`` runs immediately whenever a new process
      acquires its lock.

    Args:
        node: a ``Node`` or ``Client``.
        ttl_ms: how long the session lives after its last command, in milliseconds.
    """

    def __init__(self, node: Caller, ttl_ms: int = SESSION_TTL_MS) -> None:
        self._node = node
        self._ttl_ms = ttl_ms
        self._id = 0
        self._sequence = 0
        self._pending: dict[int, None] = {}
        """Sequence numbers of commands without a result, in order."""

    async def __aenter__(self) -> Session:
        await self.open()
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()

    async def open(self, timeout_s: float = PROPOSE_TIMEOUT_S) -> None:
        """Open the session. Retrying is safe, because unused sessions expire.

        Raises:
            ProposalDropped, OutcomeUnknown: no result within ``timeout_s`` seconds.
            Refused: too many sessions are open, or ``ttl_ms`` is out of range.
        """
        applied, _ = await self._send(encode_open(self._ttl_ms), time.monotonic() + timeout_s)
        if "refused" in applied.result:
            raise Refused(applied.result["refused"])
        self._id = applied.result["session"]

    async def close(self, timeout_s: float = PROPOSE_TIMEOUT_S) -> None:
        """Close the session. Sessions that are not closed expire.

        Raises:
            ProposalDropped, OutcomeUnknown: no result within ``timeout_s`` seconds.
        """
        if self._id:
            session, self._id = self._id, 0
            await self._send(encode_close(session), time.monotonic() + timeout_s)

    async def propose(self, command: bytes, timeout_s: float = PROPOSE_TIMEOUT_S) -> Applied:
        """Apply ``command`` exactly once and return its result.

        Raises:
            SessionEnded: the session has ended; the command was not applied.
            OutcomeUnknown: no result within ``timeout_s`` seconds, or the session ended meanwhile.
            ProposalDropped: it could not be sent in time; it was not applied.
            QueueFull: the session has too many pending commands, or their results are too large.
            CommandFailed: the command raised an exception. Changes that it made before raising are
                kept.
        """
        if not self._id:
            raise SessionEnded("the session is not open")
        if len(self._pending) >= ANSWERS_MAX:
            raise QueueFull(f"the session has {ANSWERS_MAX} pending commands; wait for some")
        self._sequence += 1
        sequence = self._sequence
        self._pending[sequence] = None
        message = encode_run(self._id, sequence, next(iter(self._pending)), command)
        try:
            applied, uncertain = await self._send(message, time.monotonic() + timeout_s)
        finally:
            del self._pending[sequence]
        result = applied.result
        if "answer" in result:
            raise_failure(result["answer"])
            return applied._replace(result=result["answer"])
        if uncertain:  # an earlier copy may have been applied, or may be applied later
            raise OutcomeUnknown(f"the last copy was refused ({result}); earlier ones were lost")
        if "session_ended" in result:
            raise SessionEnded(f"session {self._id} has ended; open another")
        raise QueueFull(result["refused"])

    async def query(
        self,
        request: Any,
        consistency: Consistency = Consistency.LINEARIZABLE,
        timeout_s: float = READ_TIMEOUT_S,
    ) -> Any:
        """Return the answer to a read-only request; see ``Node.query``."""
        return await self._node.query(request, consistency, timeout_s)

    async def _send(self, message: bytes, ends_s: float) -> tuple[Applied, bool]:
        """Propose ``message`` until there is a result; return also whether a copy was lost."""
        uncertain: OutcomeUnknown | None = None
        while True:
            left_s = ends_s - time.monotonic()
            try:
                # Half of the time, so that another copy can be sent if this one is lost.
                applied = await self._node.propose(message, max(left_s / 2, RETRY_S))
                return applied, uncertain is not None
            except OutcomeUnknown as error:
                failure: ConsensusError = error
                uncertain = error
            except ProposalDropped as error:
                failure = uncertain or error
            if time.monotonic() + RETRY_S >= ends_s:
                raise failure
            await asyncio.sleep(RETRY_S)
