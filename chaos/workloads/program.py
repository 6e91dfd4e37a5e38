"""Workloads that call the own API of a user's program, or of another system."""

from __future__ import annotations

import abc
import asyncio
import inspect
import time
from collections import deque
from collections.abc import Awaitable, Iterable, Sequence
from contextvars import ContextVar
from typing import Any, ClassVar, Final, TypeVar

import httpx

from chaos.checkers.assumptions import LoadFloor
from chaos.checkers.sets import check_set
from chaos.cluster.targets.base import Api
from chaos.history.format import Operation, Outcome
from chaos.workloads.base import (
    Check,
    Helper,
    NotApplied,
    Process,
    Setting,
    Workload,
    WorkloadFailed,
    WorkloadOptions,
)
from chaos.workloads.machine import collect_states
from chaos.workloads.modelled import model_check
from chaos.workloads.recording import Call, record_call

WRITE_PAUSE_S: Final = 2.0
"""After an unknown outcome, a member gets only reads for so long. Each unknown outcome can double
the search for an order, and a dead member would cause dozens of them in a second."""

READ_INTERVAL_S: Final = 0.08
RECENT_READS_MAX: Final = 20
AGREEMENT_TIMEOUT_S: Final = 15.0
AGREEMENT_POLL_S: Final = 0.25

T = TypeVar("T")

_responses: Final[ContextVar[list[httpx.Response]]] = ContextVar("responses")
"""The responses that the running call has received. Tasks that the call starts share the list."""


class _NoAnswer(Exception):
    """A request has failed in a way that faults explain. It may have been applied."""


class OwnApiWorkload(Workload[Any]):
    """The base class of workloads on any API. By default their clients use HTTP."""

    name = "own"
    api = Api.OWN
    defaults = WorkloadOptions(clients=4, rate=80.0)
    floor = LoadFloor(ok_per_s=1.0, reads=0)

    errors: ClassVar[tuple[type[Exception], ...]] = ()
    """The client's exceptions after which a call may have been applied or not. ``OSError`` and the
    network errors of httpx always count. Any other exception is a mistake of the workload."""

    refusals: ClassVar[tuple[type[Exception], ...]] = ()
    """The client's exceptions after which a call was certainly not applied."""

    def connect(self, address: str, timeout_s: float) -> Any:
        """Return an asynchronous client of the member at "host:port", which repeats no request."""
        return httpx.AsyncClient(
            base_url=f"http://{address}",
            timeout=timeout_s,
            trust_env=False,
            verify=False,  # Plain HTTP needs no certificates, and loading them blocks the loop.
            event_hooks={"response": [self._check_response]},
        )

    async def disconnect(self, client: Any) -> None:
        """Call the client's ``aclose`` or ``close``, if it has one."""
        close = getattr(client, "aclose", None) or getattr(client, "close", None)
        closing = close() if close else None
        if inspect.isawaitable(closing):
            await closing

    def outcome_of(self, error: Exception) -> Outcome | None:
        return Outcome.UNKNOWN if isinstance(error, _NoAnswer) else None

    async def collect(self) -> None:
        if self.setting.header.get("target_api") == Api.MACHINE.value:
            await collect_states(self.setting.direct, self.setting.recorder)

    async def _answer(self, request: Awaitable[T], timeout_s: float) -> T:
        refusals: tuple[type[Exception], ...] = (httpx.ConnectError, *self.refusals)
        errors: tuple[type[Exception], ...] = (OSError, httpx.TransportError, *self.errors)
        responses: list[httpx.Response] = []
        token = _responses.set(responses)
        try:
            async with asyncio.timeout(timeout_s):
                return await request
        except refusals as error:
            if responses and isinstance(error, httpx.ConnectError):
                # An earlier request of this call, as before a redirect, may have been applied.
                raise _NoAnswer(repr(error)) from error
            raise NotApplied(repr(error)) from error
        except errors as error:
            raise _NoAnswer(repr(error)) from error
        finally:
            _responses.reset(token)

    async def _check_response(self, response: httpx.Response) -> None:
        _responses.get([]).append(response)
        if not response.is_server_error:
            return
        await response.aread()
        is_uncaught = response.status_code == httpx.codes.INTERNAL_SERVER_ERROR
        if is_uncaught and not self.setting.recorder.fault_events:
            # As an unknown outcome, an exception in a handler would agree with every model.
            raise WorkloadFailed(
                f"{response.request.method} {response.url.path} was answered with status 500 "
                f"before any fault: {response.text[:200]!r}. Look for an exception in the members' "
                "logs; if the program was only unavailable, answer with status 503"
            )
        raise _NoAnswer(f"status {response.status_code}: {response.text[:200]}")


class ProgramWorkload(OwnApiWorkload):
    """Clients that ``send`` the calls that ``draw`` returns. A model checks the results.

    Clients leave a member that fails. So each member has one further client that stays there and
    repeats recent reads, which shows whether an isolated member returns old data.
    """

    model: ClassVar[str] = ""
    """The model, "module:Model", unless the run names one."""

    def __init__(self, setting: Setting) -> None:
        super().__init__(setting)
        if not inspect.iscoroutinefunction(self.send):
            raise WorkloadFailed(f"define {type(self).__name__}.send with async def")
        self._writes_resume_s: dict[str, float] = {}
        self._recent_reads: deque[Call] = deque(maxlen=RECENT_READS_MAX)

    @abc.abstractmethod
    def draw(self, process: Process[Any]) -> Call:
        """Return the next call of a client; use ``process.rng`` for random choices."""

    @abc.abstractmethod
    async def send(self, client: Any, call: Call) -> Any:
        """Make a call with a client from ``connect``; return the result that the model expects."""

    def last_calls(self) -> Sequence[Call]:
        """Return reads to make at every member after the recovery."""
        return ()

    @classmethod
    def checks(cls) -> Sequence[Check]:
        return (model_check(cls),)

    async def step(self, process: Process[Any]) -> None:
        call: object = self.draw(process)
        if not isinstance(call, Call):
            raise WorkloadFailed(f"{type(self).__name__}.draw must return a Call, not {call!r}")
        if call.reads:
            self._recent_reads.append(call)
        elif time.monotonic() < self._writes_resume_s.get(process.member, 0.0):
            process.switch_member()
            return
        await self._make(process, call)

    def helpers(self) -> Sequence[Helper[Any]]:
        return [self._repeat_reads] * len(self.setting.addresses)

    async def _repeat_reads(self, process: Process[Any]) -> None:
        while not self.stopping.is_set():
            if self._recent_reads:
                await self._make(process, process.rng.choice(self._recent_reads))
            await asyncio.sleep(READ_INTERVAL_S)

    async def final_read(self, process: Process[Any]) -> None:
        for call in self.last_calls():
            await self._make(process, call)

    async def _make(self, process: Process[Any], call: Call) -> None:
        operation = await record_call(
            process, call, lambda: self._answer(self.send(process.client, call), process.timeout_s)
        )
        if operation.outcome is Outcome.UNKNOWN:
            self._writes_resume_s[process.member] = time.monotonic() + WRITE_PAUSE_S


class ElementsWorkload(OwnApiWorkload):
    """Clients that add unique strings to one set. The check finds stale reads and lost writes."""

    def __init__(self, setting: Setting) -> None:
        super().__init__(setting)
        self._last_reads: dict[str, frozenset[str] | None] = {}

    @abc.abstractmethod
    async def add(self, client: Any, element: str) -> None:
        """Add an element, and return when the system has acknowledged it."""

    @abc.abstractmethod
    async def read(self, client: Any) -> Iterable[str | bytes]:
        """Return all elements."""

    @classmethod
    def checks(cls) -> Sequence[Check]:
        return (check_set,)

    async def step(self, process: Process[Any]) -> None:
        if process.rng.random() < 0.5:
            await self.final_read(process)
            return
        element = process.unique()

        async def send(_: Operation) -> None:
            await self._answer(self.add(process.client, element), process.timeout_s)

        await process.attempt("add", "", send, input=element)

    async def final_read(self, process: Process[Any]) -> None:
        async def send(operation: Operation) -> None:
            elements = await self._answer(self.read(process.client), process.timeout_s)
            operation.output = [
                element.decode(errors="replace") if isinstance(element, bytes) else element
                for element in elements
            ]

        read = await process.attempt("read", "", send)
        self._last_reads[process.member] = None if process.failed else frozenset(read.output)

    async def final_reads(self) -> None:
        """Read until all members agree, so that a late element does not count as lost."""
        deadline = time.monotonic() + AGREEMENT_TIMEOUT_S
        while True:
            await super().final_reads()
            if len(set(self._last_reads.values())) == 1 or time.monotonic() > deadline:
                return
            await asyncio.sleep(AGREEMENT_POLL_S)
