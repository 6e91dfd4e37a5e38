"""Repeatable calls to several endpoints."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from functools import partial
from typing import Any, Final, Self

import attrs

from kvstore.client.addresses import Endpoint
from kvstore.client.errors import EndpointsUnavailable, TlsProblem
from kvstore.errors import RPC_NOT_SUPPORTED_FOR_LEARNER, Code, EtcdError, Status

LEARNER_REFUSALS: Final = frozenset(
    {RPC_NOT_SUPPORTED_FOR_LEARNER, Status(Code.UNAVAILABLE, RPC_NOT_SUPPORTED_FOR_LEARNER.message)}
)
"""How a learner refuses a call before it has any effect. etcd 3.4 uses the second form."""


def cannot_serve(status: Status) -> bool:
    """Return whether an error is due to the member that was asked, so that another may answer."""
    return status.code in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED) or status in LEARNER_REFUSALS


class Unreachable(Exception):
    """No connection to an endpoint could be opened."""

    def __init__(self, reason: str, tls_problem: TlsProblem | None = None) -> None:
        super().__init__(reason)
        self.tls_problem = tls_problem
        self.is_silent = False
        """Whether the dial has failed only after a wait, unlike one that was refused."""
        self.dial: asyncio.Task[Any] | None = None
        """The dial, if the caller has only stopped waiting for it."""


class Failures:
    """The failures of one attempt at every endpoint."""

    def __init__(self) -> None:
        self._reasons: dict[str, str] = {}
        self._errors: list[EtcdError] = []
        self._tls_problems: set[TlsProblem] = set()
        self.dials: dict[asyncio.Task[Any], Endpoint] = {}
        """The dials that were still running when the call moved on."""

    @property
    def only_unreachable(self) -> bool:
        """Whether no endpoint could be connected to."""
        return not self._errors

    @property
    def only_learners(self) -> bool:
        """Whether no voter could be connected to."""
        return all(error.status in LEARNER_REFUSALS for error in self._errors)

    def note(self, endpoint: Endpoint, error: Unreachable | EtcdError) -> None:
        """Record the failure of an endpoint."""
        if isinstance(error, Unreachable):
            self._reasons[endpoint.text] = str(error)
            if error.dial is not None:
                self.dials[error.dial] = endpoint
            if error.tls_problem is not None:
                self._tls_problems.add(error.tls_problem)
        else:
            self._reasons[endpoint.text] = error.status.message
            self._errors.append(error)

    def error(self) -> EtcdError:
        """Return the exception for the call: the server's error, or the reason of each endpoint."""
        for error in reversed(self._errors):
            explains = is_etcd_message(error.status.message)
            if len(self._reasons) == 1 or (explains and error.status not in LEARNER_REFUSALS):
                return error
        return EndpointsUnavailable(self._reasons, self._tls_problems)


def is_etcd_message(message: str) -> bool:
    """Return whether an error message is etcd's."""
    return message.startswith(("etcdserver: ", "auth: ", "election: "))


@attrs.frozen(slots=True)
class HedgedCall[Answer]:
    """Makes a repeatable call.

    Args:
        ask: makes the call; its second argument is True for the first attempt.
        is_serving: checks a member that does not answer.
        delay_s: time before ``is_serving`` is called.
    """

    ask: Callable[[Endpoint, bool], Coroutine[Any, Any, Answer]]
    is_serving: Callable[[Endpoint], Awaitable[bool]]
    delay_s: float

    async def first_answer(
        self, candidates: Sequence[Endpoint], failures: Failures
    ) -> Answer | None:
        """Return the first answer, or None when every endpoint failed.

        The next endpoint is tried when one fails, and in parallel when one does not answer.

        Raises ``EtcdError`` if a member answered with an error.
        """
        first, *others = candidates
        hedge = Hedge(partial(self._ask_others, first, others, failures), self.delay_s)
        with hedge:
            try:
                answer = await self.ask(first, True)
            except (Unreachable, EtcdError) as error:
                _note(failures, first, error)
            else:
                return answer
        if hedge.answer is not None:
            return hedge.answer.result()
        return await self._race(others, failures)

    async def _ask_others(
        self, first: Endpoint, others: Sequence[Endpoint], failures: Failures
    ) -> Answer | None:
        while await self.is_serving(first):  # noqa: ASYNC110 (there is no event for it)
            await asyncio.sleep(self.delay_s)
        return await self._race(others, failures)

    async def _race(self, candidates: Sequence[Endpoint], failures: Failures) -> Answer | None:
        left = list(reversed(candidates))
        attempts: dict[asyncio.Task[Answer], Endpoint] = {}
        try:
            while left or attempts:
                if left:
                    newest = left.pop()
                    attempts[asyncio.create_task(self.ask(newest, False))] = newest
                done = await _any_done(attempts, self.delay_s if left else None)
                while not done and await self.is_serving(newest):
                    done = await _any_done(attempts, self.delay_s)
                for attempt in done:
                    endpoint = attempts.pop(attempt)
                    try:
                        return attempt.result()
                    except (Unreachable, EtcdError) as error:
                        _note(failures, endpoint, error)
        finally:
            for attempt in attempts:
                attempt.cancel()
                attempt.add_done_callback(discard_error)
        return None


class Hedge[Answer]:
    """Searches for another answer while a block waits, and interrupts the block if it finds one.

    The block runs in the caller's task, because an additional task costs more than the call.

    Args:
        search: returns the answer, or None if there is none.
        delay_s: time from the construction until the search begins.
    """

    def __init__(
        self, search: Callable[[], Coroutine[Any, Any, Answer | None]], delay_s: float
    ) -> None:
        self._search: asyncio.Task[Answer | None] | None = None
        self._make_search = search
        self._patience_s = delay_s
        self.answer: asyncio.Task[Answer | None] | None = None
        self._is_over = False
        task = asyncio.current_task()
        if task is None:
            raise RuntimeError("calls are made in tasks only")
        self._task = task
        self._cancelling = task.cancelling()
        self._timer = asyncio.get_running_loop().call_later(self._patience_s, self._begin)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> bool:
        self._is_over = True
        self._timer.cancel()
        if self.answer is not None:
            return self._task.uncancel() <= self._cancelling and kind is asyncio.CancelledError
        if self._search is not None:
            self._search.cancel()
            self._search.add_done_callback(discard_error)
        return False

    def _begin(self) -> None:
        self._search = asyncio.create_task(self._make_search())
        self._search.add_done_callback(self._found)

    def _found(self, search: asyncio.Task[Answer | None]) -> None:
        if self._is_over or search.cancelled():
            return
        if search.exception() is None and search.result() is None:
            return  # the block may still get its answer
        self.answer = search
        self._task.cancel()


def _note(failures: Failures, endpoint: Endpoint, error: Unreachable | EtcdError) -> None:
    """Record why an endpoint failed; raise errors that every endpoint would return."""
    if isinstance(error, EtcdError) and not cannot_serve(error.status):
        raise error
    failures.note(endpoint, error)


async def _any_done[Answer](
    attempts: dict[asyncio.Task[Answer], Endpoint], timeout_s: float | None
) -> set[asyncio.Task[Answer]]:
    done, _ = await asyncio.wait(attempts, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
    return done


def discard_error(attempt: asyncio.Task[Any]) -> None:
    """Retrieve the exception of an abandoned attempt, so that asyncio does not log it."""
    if not attempt.cancelled():
        attempt.exception()
