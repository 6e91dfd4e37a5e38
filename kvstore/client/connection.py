"""Calls with failover, deadlines and authentication.

All calls go to the current endpoint until it fails; then the next one that works becomes current.
Whether a call is repeated depends on what is known:

=============================================  ==============================================
no connection could be opened, or the member   not sent: try the next endpoint, also for writes
did not answer a check before a write
the member is a learner, or has no leader      not applied: try the next endpoint, also for writes
connected, then ``Unavailable``, repeatable    try the next endpoint, round after round, until
or while it authenticated                      the deadline
connected, then silence, repeatable            try the next endpoint, too; use the first answer
connected, then no clear answer to a write     ``OutcomeUnknown``: never sent again
the server answered with another status        ``EtcdError``: nothing was applied
=============================================  ==============================================

A call waits only briefly for a new connection before it tries the next endpoint, but the dial
continues. If no endpoint has connected by then, the call waits for the first of those dials.
"""

from __future__ import annotations

import asyncio
import itertools
import os
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Sequence
from contextlib import aclosing, asynccontextmanager
from functools import partial
from typing import Any, Final

import grpc
from google.protobuf.message import Message

from consensus.client.failures import LARGE_REQUEST_BYTES, upload_advice
from consensus.runtime.concurrency.pickling import cannot_pickle
from consensus.runtime.system.forksafety import notice_fork
from kvstore.client.endpoints import (
    ATTEMPTS,
    DEFAULT_ENDPOINT,
    ChannelLimits,
    Dialer,
    Endpoint,
    Tls,
    failure_of,
    look_up_early,
)
from kvstore.client.errors import OutcomeUnknown
from kvstore.client.failover import (
    LEARNER_REFUSALS,
    Failures,
    HedgedCall,
    Unreachable,
    cannot_serve,
    is_etcd_message,
)
from kvstore.client.link import Link, MemberSilent, Metadata
from kvstore.client.rpcs import AUTHENTICATE, DEFRAGMENT, Rpc
from kvstore.client.threaded import keep_in_children
from kvstore.errors import (
    AUTH_NOT_ENABLED,
    AUTH_OLD_REVISION,
    INVALID_AUTH_TOKEN,
    NO_LEADER,
    USER_EMPTY,
    Code,
    EtcdError,
    Status,
)
from kvstore.pb import etcdserverpb_pb2 as pb

BACKOFF_S: Final = 0.05
BACKOFF_MAX_S: Final = 0.5
HEDGE_DELAY_S: Final = 1.0
"""A call that may be sent twice is also sent to the next endpoint after this time."""
SLOW_LINK_BYTES_PER_S: Final = 100_000
"""A large call is not sent again while it may still be crossing a link of this speed."""
CONNECTIONS_PER_CALL: Final = 3
"""With one endpoint, such a call is sent on new connections, which may reach other members."""
BALANCER_S: Final = 4.0
"""An only endpoint that is silent is dialled so long: a load balancer may choose a lost member."""
LEARNER_ROUNDS: Final = 6
"""Rounds after which a call ends that has reached only learners. They last about a second, in which
an endpoint with several members behind it is dialled ``CONNECTIONS_PER_CALL`` times."""

REQUIRE_LEADER: Final = (("hasleader", "true"),)
"""With this metadata, a member without a leader refuses a call instead of waiting for one."""

_REFUSALS: Final = LEARNER_REFUSALS | {NO_LEADER}
_UNKNOWN_OUTCOMES: Final = frozenset(
    {Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.UNKNOWN, Code.INTERNAL, Code.CANCELED}
)
"""The codes with which a server, or the network, may end a write that is still applied."""

STALE_TOKEN: Final = frozenset({INVALID_AUTH_TOKEN, AUTH_OLD_REVISION, USER_EMPTY})
"""Errors of calls that had no effect and need a new token. ``USER_EMPTY`` means that authentication
was enabled after the client asked for a token."""

NO_TOKEN: Final = ""
"""The token while authentication is disabled."""


class Connection:
    """Sends gRPC calls to a cluster, and fails over between its endpoints.

    Args:
        endpoints: one or more addresses (see ``Endpoint.parse``); a comma-separated ``str`` works.
        timeout_s: the default timeout for a call, including any failover.
        dial_timeout_s: the timeout for establishing a connection. A call tries the next
            endpoint after a quarter of it.
        tls: the TLS options. If you pass them, addresses without a scheme use TLS too.
        user, password: for a cluster with authentication.

    Raises ``ValueError`` if an endpoint cannot be parsed.
    """

    def __init__(
        self,
        endpoints: str | Sequence[str] = DEFAULT_ENDPOINT,
        *,
        timeout_s: float = 5.0,
        dial_timeout_s: float = 2.0,
        tls: Tls | None = None,
        user: str | None = None,
        password: str | None = None,
    ) -> None:
        texts = endpoints.split(",") if isinstance(endpoints, str) else list(endpoints)
        self.endpoints = tuple(Endpoint.parse(it, tls is not None) for it in texts if it.strip())
        if not self.endpoints:
            raise ValueError("no endpoints: give at least one, for example 127.0.0.1:2379")
        self.timeout_s = timeout_s
        self.dial_timeout_s = dial_timeout_s
        self._tls = tls
        self._current = 0
        self._user = user
        self._password = password or ""
        self._token: str | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._process_id = 0
        self._limits = ChannelLimits()
        self._dialer = Dialer(tls, dial_timeout_s)

    def __getstate__(self) -> object:
        if self._loop is not None:  # before its first call, a client has only settings
            raise cannot_pickle("a client that has made a call")
        return super().__getstate__()

    def _configure(self, limits: ChannelLimits, token: str) -> None:
        """Set what only kvctl offers, before the first call. A token replaces the user."""
        self._limits = limits
        if token:
            self._user = None
            self._token = token

    async def close(self) -> None:
        """Close the connections and cancel calls in progress."""
        if self._process_id == os.getpid():  # others belong to the parent process
            # A call keeps the dialer with which it began, so only later calls can dial again.
            dialer = self._current_dialer()
            self._dialer = dialer.successor()
            await dialer.close()

    def _current_dialer(self) -> Dialer:
        """Return the connections of the running event loop and process.

        A client in a forked process, or in a new event loop, opens new connections.

        Raises ``RuntimeError`` while another event loop of this process uses the client.
        """
        loop, process_id = asyncio.get_running_loop(), os.getpid()
        if loop is not self._loop or process_id != self._process_id:
            if (
                self._loop is not None
                and process_id == self._process_id
                and self._loop.is_running()
            ):
                raise RuntimeError(
                    "this client is in use in another event loop, which still runs: "
                    "make a client for each event loop"
                )
            notice_fork()
            self._loop = loop
            self._process_id = process_id
            self._dialer = Dialer(self._tls, self.dial_timeout_s, self._limits)
            look_up_early(self.endpoints[1:])
        return self._dialer

    async def call[Request: Message, Response: Message](
        self,
        rpc: Rpc[Request, Response],
        request: Request,
        *,
        timeout_s: float | None = None,
        repeatable: bool | None = None,
        endpoint: str | None = None,
    ) -> Response:
        """Make a unary call.

        Args:
            timeout_s: the timeout for the whole call, or None for the client's default.
            repeatable: whether the call is safe to send twice. Overrides ``rpc.repeatable``.
            endpoint: use only this address.

        Raises ``EndpointsUnavailable`` if no endpoint responds, ``OutcomeUnknown`` if a write was
        sent but not answered, and ``EtcdError`` if the server returns an error.
        """
        dialer = self._current_dialer()
        again = rpc.repeatable if repeatable is None else repeatable
        limit_s = self.timeout_s if timeout_s is None else timeout_s
        deadline = _now() + limit_s
        backoff_s = BACKOFF_S
        for round_number in itertools.count(1):
            failures = Failures()
            candidates = self._candidates(endpoint)
            # A write that waits at a member without a leader could not go to another one.
            needs_leader = not again and len(candidates) > 1 and rpc.path != DEFRAGMENT.path
            make = partial(
                self._call_endpoint,
                rpc,
                request,
                deadline=deadline,
                limit_s=limit_s,
                dialer=dialer,
                may_become_current=endpoint is None,
                patient=len(candidates) == 1,
                conditions=REQUIRE_LEADER if needs_leader else (),
            )
            ask = partial(self._call_repeatable, request) if again else self._call_at_most_once
            answer = await ask(make, candidates, deadline, failures)
            if answer is not None:
                return answer
            if failures.only_unreachable and await self._finish_dials(failures, deadline):
                continue
            if failures.only_unreachable or _now() + backoff_s > deadline:
                break
            if failures.only_learners and (endpoint or round_number >= LEARNER_ROUNDS):
                break
            await asyncio.sleep(backoff_s)
            backoff_s = min(2 * backoff_s, BACKOFF_MAX_S)
        raise failures.error()

    async def _finish_dials(self, failures: Failures, deadline: float) -> bool:
        """Return whether a slow dial has succeeded in time. Its endpoint becomes current."""
        if connected := await self._dialer.finish(failures, deadline - _now()):
            self._set_current(connected)
        return connected is not None

    async def _call_repeatable[Request: Message, Response: Message](
        self,
        request: Request,
        make: Callable[..., Coroutine[Any, Any, Response]],
        candidates: Sequence[Endpoint],
        deadline: float,
        failures: Failures,
    ) -> Response | None:
        """Make a repeatable call. Returns None if every endpoint failed."""
        if len(candidates) == 1:
            candidates = [*candidates] * CONNECTIONS_PER_CALL
        delay_s = min(HEDGE_DELAY_S, (deadline - _now()) / (2 * len(candidates)))
        used: dict[Endpoint, Link] = {}
        began_s = _now()

        async def ask(candidate: Endpoint, is_first: bool) -> Response:
            connect_s = max(deadline - _now(), 0.0)
            used.pop(candidate, None)
            return await make(
                candidate, connect_s, repeatable=True, checked=not is_first, used=used
            )

        async def is_serving(candidate: Endpoint) -> bool:
            if candidate not in used and len(set(candidates)) == 1:
                return True  # a second attempt would only wait for the same dial
            link = self._dialer.current(candidate)
            # Another call may have replaced the connection on which this call waits.
            if link is None or link is not used.get(candidate, link):
                return False
            token = (("token", self._token),) if self._token else ()
            # A question waits behind an upload, so it needs another connection. That says nothing
            # about this connection, which may be dead, so the upload gets only a limited time.
            size = request.ByteSize()
            upload_s = min(size / SLOW_LINK_BYTES_PER_S, (deadline - began_s) / 3)
            if size > LARGE_REQUEST_BYTES and _now() + delay_s < began_s + upload_s:
                if await self._serves_new_connection(candidate, delay_s, token):
                    return True
            elif await link.serves(delay_s, token):
                return True
            link.is_retired = True
            link.start_check()
            return False

        return await HedgedCall(ask, is_serving, delay_s).first_answer(candidates, failures)

    async def _serves_new_connection(
        self, endpoint: Endpoint, timeout_s: float, metadata: Metadata
    ) -> bool:
        dialer = Dialer(self._tls, self.dial_timeout_s, self._limits)
        try:
            link = await dialer.connect(endpoint, timeout_s)
            return await link.answers_read(timeout_s, metadata)
        except Unreachable:
            return False
        finally:
            await dialer.close()

    async def _call_at_most_once[Response: Message](
        self,
        make: Callable[..., Coroutine[Any, Any, Response]],
        candidates: Sequence[Endpoint],
        deadline: float,
        failures: Failures,
    ) -> Response | None:
        """Make a call that must not be applied twice. Returns None if it certainly was not."""
        for index, candidate in enumerate(candidates):
            connect_s = self._connect_s(deadline, len(candidates) - index)
            try:
                return await make(candidate, connect_s, repeatable=False, checked=True)
            except Unreachable as error:
                failures.note(candidate, error)
            except EtcdError as error:
                if isinstance(error, OutcomeUnknown) or not cannot_serve(error.status):
                    raise
                failures.note(candidate, error)
        return None

    async def _call_endpoint[Request: Message, Response: Message](
        self,
        rpc: Rpc[Request, Response],
        request: Request,
        endpoint: Endpoint,
        connect_s: float,
        *,
        deadline: float,
        limit_s: float,
        dialer: Dialer,
        may_become_current: bool,
        patient: bool,
        conditions: Metadata,
        repeatable: bool,
        checked: bool,
        used: dict[Endpoint, Link] | None = None,
    ) -> Response:
        """Call an endpoint; again with a new token if the old one was refused.

        Args:
            connect_s: limit until the call is sent.
            may_become_current: whether the endpoint may become the current one.
            patient: see ``Dialer.connect``.
            conditions: further metadata.
            checked: whether to check first that the member answers.
            used: receives the connection on which the call is sent.
        """
        sent_by = _now() + connect_s
        for last in (False, True):
            link = await self._connect(dialer, endpoint, sent_by, checked=checked, patient=patient)
            if used is not None:
                used[endpoint] = link
            metadata = (*await self._metadata(link, sent_by), *conditions)
            try:
                answer = await link.ask(rpc, request, max(deadline - _now(), 0.001), metadata)
            except grpc.aio.AioRpcError as error:
                status = status_of(error)
                if self._needs_new_token(status, metadata) and not last:
                    continue
            except EtcdError as error:
                status = error.status
            else:
                if may_become_current:
                    self._set_current(endpoint)
                return answer
            if cannot_serve(status):
                self._fail_over(link)
            raise call_error(status, endpoint, repeatable, limit_s, request.ByteSize())
        raise AssertionError("unreachable")

    @asynccontextmanager
    async def stream[Request: Message, Response: Message](
        self,
        rpc: Rpc[Request, Response],
        *,
        metadata: Sequence[tuple[str, str]] = (),
        endpoint: str | None = None,
        timeout_s: float | None = None,
    ) -> AsyncIterator[Any]:
        """Open a bidirectional stream to the first endpoint that can be reached.

        This context manager yields gRPC's call object, which has ``write`` and ``read`` methods.
        The stream is closed when the block ends or the member stops responding. Raises
        ``EndpointsUnavailable`` if no endpoint can be reached.
        """
        deadline = _now() + (self.timeout_s if timeout_s is None else timeout_s)
        link = await self._first_reachable(endpoint, deadline)
        credentials = await self._metadata(link, deadline)
        start = link.channel.stream_stream(*rpc.stub_args)
        call = keep_in_children(start(metadata=(*credentials, *metadata), timeout=timeout_s))
        try:
            with link.guarded(call):
                yield call
        except MemberSilent as error:
            self._fail_over(link)
            raise call_error(error.status, link.endpoint, True, 0.0) from None
        except EtcdError as error:
            self._needs_new_token(error.status, credentials)
            if cannot_serve(error.status):
                self._fail_over(link)
            raise
        except grpc.aio.AioRpcError as error:
            status = status_of(error)
            self._needs_new_token(status, credentials)
            if cannot_serve(status):
                self._fail_over(link)
            raise call_error(status, link.endpoint, True, timeout_s or 0.0) from None
        finally:
            call.cancel()

    async def download[Request: Message, Response: Message](
        self, rpc: Rpc[Request, Response], request: Request, *, endpoint: str | None = None
    ) -> AsyncGenerator[Response]:
        """Make a call with a streamed response, without a deadline.

        The call can fail over to another endpoint until the first part of the response arrives.
        After that, it fails if the member stops responding, which gRPC's pings detect within 10
        seconds.
        """
        others = 0 if endpoint else len(self.endpoints) - 1
        needs_leader = isinstance(request, pb.RangeRequest) and not request.serializable
        for left in range(others, -1, -1):
            # The last member may wait for a leader, because an election may be the cause.
            conditions = REQUIRE_LEADER if needs_leader and left else ()
            link = await self._first_reachable(endpoint, _now() + self.timeout_s)
            has_begun = False
            try:
                async with aclosing(self._download(link, rpc, request, conditions)) as answers:
                    async for answer in answers:
                        has_begun = True
                        yield answer
                return
            except EtcdError as error:
                if has_begun or not left or not cannot_serve(error.status):
                    raise
                self._fail_over(link)

    async def _download[Request: Message, Response: Message](
        self, link: Link, rpc: Rpc[Request, Response], request: Request, conditions: Metadata
    ) -> AsyncGenerator[Response]:
        for last in (False, True):
            metadata = (*await self._metadata(link, _now() + self.timeout_s), *conditions)
            start = link.channel.unary_stream(*rpc.stub_args)
            call = keep_in_children(start(request, metadata=metadata))
            link.calls += 1
            try:
                async for answer in call:
                    yield answer
                return
            except grpc.aio.AioRpcError as error:
                status = status_of(error)
                if last or not self._needs_new_token(status, metadata):
                    raise call_error(status, link.endpoint, True, 0.0) from None
            finally:
                link.calls -= 1
                call.cancel()

    async def _first_reachable(self, endpoint: str | None, deadline: float) -> Link:
        dialer = self._current_dialer()
        while True:
            failures = Failures()
            candidates = self._candidates(endpoint)
            patient = len(candidates) == 1
            for index, candidate in enumerate(candidates):
                ends_s = _now() + self._connect_s(deadline, len(candidates) - index)
                try:
                    link = await self._connect(
                        dialer, candidate, ends_s, checked=True, patient=patient
                    )
                except Unreachable as error:
                    failures.note(candidate, error)
                else:
                    if endpoint is None:
                        self._set_current(candidate)
                    return link
            if not await self._finish_dials(failures, deadline):
                raise failures.error()

    async def _connect(
        self, dialer: Dialer, endpoint: Endpoint, deadline: float, *, checked: bool, patient: bool
    ) -> Link:
        """Return a connection, or raise ``Unreachable``. See ``BALANCER_S``."""
        is_only = len(self.endpoints) == 1 and endpoint in self.endpoints
        last_dial = min(_now() + BALANCER_S, deadline - self.dial_timeout_s / ATTEMPTS)
        while True:
            try:
                return await dialer.connect(
                    endpoint, deadline - _now(), checked=checked, patient=patient
                )
            except Unreachable as error:
                if not (is_only and error.is_silent) or error.tls_problem or _now() > last_dial:
                    raise

    def _connect_s(self, deadline: float, candidates: int) -> float:
        """Return the time to connect to one of the remaining endpoints."""
        left_s = max(deadline - _now(), 0.0)
        return max(left_s / candidates, min(left_s, self.dial_timeout_s))

    def _candidates(self, endpoint: str | None) -> list[Endpoint]:
        if endpoint is None:
            return [*self.endpoints[self._current :], *self.endpoints[: self._current]]
        known = [each for each in self.endpoints if each.text == endpoint]
        return known or [Endpoint.parse(endpoint, self.endpoints[0].secure)]

    def _set_current(self, endpoint: Endpoint) -> None:
        if endpoint in self.endpoints:
            self._current = self.endpoints.index(endpoint)

    def _fail_over(self, link: Link) -> None:
        link.is_retired = True
        if link.endpoint == self.endpoints[self._current]:
            self._current = (self._current + 1) % len(self.endpoints)

    def check_reason(self, reason: str) -> None:
        """Raise ``EtcdError`` if a watch ended because its authentication token was rejected."""
        for status in STALE_TOKEN:
            if self._user is not None and reason.endswith(status.message):
                raise EtcdError(status)

    def _needs_new_token(self, status: Status, metadata: Sequence[tuple[str, str]]) -> bool:
        """Return whether a new token may help, and drop the old one.

        Args:
            metadata: of the call, from ``_metadata``.
        """
        if self._user is None or status not in STALE_TOKEN:
            return False
        if dict(metadata).get("token", NO_TOKEN) == self._token:
            self._token = None
        return True

    async def _metadata(self, link: Link, deadline: float) -> tuple[tuple[str, str], ...]:
        """Return the metadata that authenticates the client; concurrent calls share one request.

        The link can be closed while this waits. The ``EtcdError`` for that tells the caller that
        nothing was sent, so the caller must begin its call without waiting again.
        """
        if self._user is not None and self._token is None:
            async with link.authentication:
                if self._token is None:
                    self._token = await self._authenticate(link, self._user, deadline)
        link.require_open()
        return (("token", self._token),) if self._token else ()

    async def _authenticate(self, link: Link, user: str, deadline: float) -> str:
        request = pb.AuthenticateRequest(name=user, password=self._password)
        try:
            answer = await link.ask(AUTHENTICATE, request, max(deadline - _now(), 0.001))
        except grpc.aio.AioRpcError as error:
            status = status_of(error)
            if status == AUTH_NOT_ENABLED:
                return NO_TOKEN
            if status.code is Code.DEADLINE_EXCEEDED:
                status = Status(Code.UNAVAILABLE, "it did not authenticate the client in time")
            if cannot_serve(status):
                self._fail_over(link)
            raise EtcdError(status) from None
        return answer.token


def status_of(error: grpc.aio.AioRpcError) -> Status:
    """Return the status of a failed call."""
    return Status(Code(error.code().value[0]), error.details() or error.code().name)


def call_error(
    status: Status, endpoint: Endpoint, repeatable: bool, limit_s: float, request_bytes: int = 0
) -> EtcdError:
    """Return the exception for a call that ended with ``status``."""
    if not is_etcd_message(status.message):
        if status.code is Code.DEADLINE_EXCEEDED:
            message = f"no answer from {endpoint.text} within {limit_s:.3g} s"
            message += upload_advice(request_bytes, "timeout_s or --command-timeout")
        elif status.code is Code.UNIMPLEMENTED:
            message = f"{endpoint.text} does not offer this call: {status.message}"
        else:
            message = f"{endpoint.text}: {failure_of(status.message).text}"
        status = Status(status.code, message)
    if repeatable or status.code not in _UNKNOWN_OUTCOMES or status in _REFUSALS:
        error = EtcdError(status)
    else:
        error = OutcomeUnknown(status)
    # Not in the message, which programs compare with etcd's.
    error.add_note(f"answered by {endpoint.text}")
    return error


def _now() -> float:
    return asyncio.get_running_loop().time()
