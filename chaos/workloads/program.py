"""Workloads that call the own API of a user's program, or of another system."""

from __future__ import annotations

import abc
import asyncio
import contextlib
import inspect
import time
from collections import deque
from collections.abc import Awaitable, Iterable, Sequence
from contextvars import ContextVar
from random import Random
from typing import Any, ClassVar, Final

import httpx

from chaos.checkers.assumptions import LoadFloor
from chaos.checkers.sets import check_final_reads, check_set
from chaos.cluster.targets.base import Api
from chaos.history.format import Operation, Outcome
from chaos.workloads.base import (
    FINAL_TIMEOUT_S,
    Check,
    Helper,
    NoAnswer,
    NotApplied,
    Process,
    Setting,
    Workload,
    WorkloadFailed,
    WorkloadOptions,
)
from chaos.workloads.error_paths import ANSWER_WITHIN_S, RECOVER_WITHIN_S, ErrorPaths
from chaos.workloads.machine import collect_states
from chaos.workloads.modelled import ModelCheck
from chaos.workloads.open_requests import OwnApiProcess
from chaos.workloads.recording import Call, record_call

WRITE_PAUSE_S: Final = 2.0
"""After an unknown outcome, a member does not get that method for so long. Each such outcome can
double the search for an order, and a dead member would cause dozens of them in a second."""

READ_INTERVAL_S: Final = 0.08
RECENT_READS_MAX: Final = 20
AGREEMENT_TIMEOUT_S: Final = 15.0
AGREEMENT_POLL_S: Final = 0.25


_responses: Final[ContextVar[list[httpx.Response]]] = ContextVar("responses")
"""The responses that the running call has received. Tasks that the call starts share the list."""


class _NotConnected(NotApplied):
    """A request was not sent, so the system has not refused it."""


class OwnApiWorkload(Workload[Any]):
    """Base class for workloads that use a system's own API. By default, the clients use HTTP."""

    name = "own"
    api = Api.OWN
    defaults = WorkloadOptions(clients=4, rate=80.0)
    floor = LoadFloor(ok_per_s=1.0, reads=0)
    _can_burst = False

    errors: ClassVar[tuple[type[Exception], ...]] = ()
    """The client exceptions that mean that a call may or may not have been applied.

    ``OSError`` and httpx's network errors are always included. Any other exception is treated as a
    bug in the workload.
    """

    refusals: ClassVar[tuple[type[Exception] | int, ...]] = ()
    """The client exceptions and HTTP statuses that mean that a call was definitely not applied.

    A member may reject a method indefinitely, as a standby does, as long as another member answers
    it.
    """

    def __init__(self, setting: Setting) -> None:
        super().__init__(setting)
        self._error_paths = ErrorPaths(
            setting.recorder,
            setting.header.get("answer_within_s", ANSWER_WITHIN_S),
            setting.header.get("recover_within_s", RECOVER_WITHIN_S),
        )
        self._refusal_types = tuple(kind for kind in self.refusals if not isinstance(kind, int))
        self._error_types: tuple[type[Exception], ...]
        self._error_types = (OSError, httpx.TransportError, *self.errors)

    def connect(self, address: str, timeout_s: float) -> Any:
        """Return an asynchronous client for the member at "host:port".

        The client must not retry requests, and must wait ``timeout_s`` for a response. If you
        define this method with ``async def``, the client is replaced after every error.
        """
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
        with contextlib.suppress(*self._error_types):  # A fault may have broken the connection.
            closing = close() if close else None
            if inspect.isawaitable(closing):
                await asyncio.wait_for(closing, FINAL_TIMEOUT_S)

    def outcome_of(self, error: Exception) -> Outcome | None:
        return Outcome.UNKNOWN if isinstance(error, NoAnswer) else None

    def is_refusal(self, error: Exception) -> bool:
        return isinstance(error, NotApplied) and not isinstance(error, _NotConnected)

    def untested_methods(self) -> set[str]:
        untested = self._error_paths.methods_without_result()
        return untested.difference(self.setting.header.get("tested_before", ()))

    async def collect(self) -> None:
        if self.setting.header.get("target_api") == Api.MACHINE.value:
            await collect_states(self.setting.direct, self.setting.recorder)

    def _create_process(
        self, slot: int, rng: Random, member: str, timeout_s: float
    ) -> Process[Any]:
        return OwnApiProcess(
            self, slot, rng, member, timeout_s, paths=self._error_paths, connect=self._new_client
        )

    async def _new_client(self, address: str, timeout_s: float) -> Any:
        expected = self._error_types + self._refusal_types
        try:
            client = self.connect(address, timeout_s)
            # Some clients are awaitable themselves, and connect at their first request.
            return await client if inspect.iscoroutine(client) else client
        except expected as error:
            raise _NotConnected(repr(error)) from error

    def _direct_call(self, process: Process[Any], method: str, reads: bool, key: str = "") -> bool:
        """Choose the member for a call. Return False if the call must be left out."""
        process.member = self._error_paths.choose_member(process.member, method, reads, key)
        if self._error_paths.admits(process.member, method, reads):
            return True
        process.switch_member()
        return False

    async def _answer[T](self, request: Awaitable[T]) -> T:
        responses: list[httpx.Response] = []
        token = _responses.set(responses)
        try:
            return await request
        except httpx.ConnectError as error:
            if responses:
                # An earlier request of this call, as before a redirect, may have been applied.
                raise NoAnswer(repr(error)) from error
            raise _NotConnected(repr(error)) from error
        except self._refusal_types as error:
            raise NotApplied(repr(error)) from error
        except self._error_types as error:
            raise NoAnswer(repr(error)) from error
        finally:
            _responses.reset(token)

    async def _check_response(self, response: httpx.Response) -> None:
        responses = _responses.get([])
        responses.append(response)
        if response.status_code in self.refusals:
            await response.aread()
            text = f"status {response.status_code}: {response.text[:200]}"
            raise NotApplied(text) if len(responses) == 1 else NoAnswer(text)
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
        raise NoAnswer(f"status {response.status_code}: {response.text[:200]}")


def error_paths_of(workload: Workload[Any]) -> ErrorPaths | None:
    """Return the waits of a workload on a program's own API."""
    return workload._error_paths if isinstance(workload, OwnApiWorkload) else None


class ProgramWorkload(OwnApiWorkload):
    """A workload that passes each call from ``draw`` to ``send``, and checks it against a model.

    Ordinary clients move away from a member that fails. Each member therefore gets one extra client
    that stays with it and repeats recent reads, which reveals whether an isolated member returns
    stale data.
    """

    model: ClassVar[str] = ""
    """The model, "module:Model", unless the run names one."""

    def __init__(self, setting: Setting) -> None:
        super().__init__(setting)
        if not inspect.iscoroutinefunction(self.send):
            raise WorkloadFailed(f"define {type(self).__name__}.send with async def")
        self._writes_resume_s: dict[tuple[str, str], float] = {}
        self._recent_reads: deque[Call] = deque(maxlen=RECENT_READS_MAX)
        self._last_reads: dict[str, dict[str, Call]] = {}
        """By key and method."""

    @abc.abstractmethod
    def draw(self, process: Process[Any]) -> Call:
        """Return the next call of a client; use ``process.rng`` for random choices."""

    @abc.abstractmethod
    async def send(self, client: Any, call: Call) -> Any:
        """Make a call with a client from ``connect``; return the result that the model expects."""

    def last_calls(self) -> Sequence[Call]:
        """Return the reads to run on every member once the cluster has recovered."""
        return ()

    @classmethod
    def checks(cls) -> Sequence[Check]:
        return (ModelCheck(cls),)

    async def step(self, process: Process[Any]) -> None:
        call: object = self.draw(process)
        if not isinstance(call, Call):
            raise WorkloadFailed(f"{type(self).__name__}.draw must return a Call, not {call!r}")
        if call.reads:
            self._recent_reads.append(call)
            self._last_reads.setdefault(str(call.key), {})[call.method] = call
        if not self._direct_call(process, call.method, call.reads, str(call.key)):
            return
        paths = self._error_paths
        if not call.reads and paths.would_overwrite(process.member, call.method, str(call.key)):
            return
        if time.monotonic() < self._writes_resume_s.get((process.member, call.method), 0.0):
            process.switch_member()
            return
        await self._make(process, call)

    def helpers(self) -> Sequence[Helper[Any]]:
        return [self._repeat_reads] * len(self.setting.addresses)

    async def _repeat_reads(self, process: Process[Any]) -> None:
        while not self.stopping.is_set():
            if self._recent_reads:
                call = process.rng.choice(self._awaited_reads(process.member) or self._recent_reads)
                if self._error_paths.admits(process.member, call.method, reads=True):
                    await self._make(process, call)
            await asyncio.sleep(READ_INTERVAL_S)

    def _awaited_reads(self, member: str) -> list[Call]:
        unread = self._error_paths.unread
        return [
            call
            for key in unread.keys
            for method, call in self._last_reads.get(key, {}).items()
            if unread.awaits(member, method, key)
        ]

    async def final_read(self, process: Process[Any]) -> None:
        for call in self.last_calls():
            await self._make(process, call)

    async def _make(self, process: Process[Any], call: Call) -> None:
        async def send() -> Any:
            try:
                return await self._answer(self.send(process.client, call))
            except NoAnswer:
                if not call.reads:
                    self._writes_resume_s[member, call.method] = time.monotonic() + WRITE_PAUSE_S
                raise

        member = process.member
        await record_call(process, call, send)


class ElementsWorkload(OwnApiWorkload):
    """A workload that adds unique strings to a set, and checks for stale reads and lost writes."""

    allow_stale_reads: ClassVar[bool] = False
    """If true, an acknowledged element only has to appear in the final read of one member."""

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
        return (check_final_reads if cls.allow_stale_reads else check_set,)

    async def step(self, process: Process[Any]) -> None:
        reads = process.rng.random() < 0.5
        if not self._direct_call(process, "read" if reads else "add", reads):
            return
        if reads:
            await self.final_read(process)
            return
        element = process.unique()

        async def send(_: Operation) -> None:
            await self._answer(self.add(process.client, element))

        await process.attempt("add", "", send, input=element)

    async def final_read(self, process: Process[Any]) -> None:
        async def send(operation: Operation) -> None:
            elements = await self._answer(self.read(process.client))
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
