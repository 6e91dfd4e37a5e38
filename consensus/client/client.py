"""Clients of members with a client port: ``raftyard serve``, or a ``Replica`` that opens one."""

from __future__ import annotations

import ssl
import weakref
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from consensus.calls.callers import BlockingCaller, LoopDispatcher, blocking
from consensus.calls.dispatcher import Dispatcher, Target
from consensus.calls.options import CallOptions
from consensus.client.blocking import PoolDispatcher
from consensus.client.endpoints import ClientConfig, Endpoints, endpoint_url
from consensus.client.failures import Failure
from consensus.client.operations import RemoteOperations
from consensus.errors import ConfigError
from consensus.machines.outcomes.results import raise_failure
from consensus.operations import TIMEOUT_S, BlockingOperations
from consensus.runtime.concurrency.loopthread import LoopThread, ProcessLoopThread
from consensus.runtime.concurrency.pickling import ProcessBound
from consensus.runtime.security.tls import TlsFiles, client_context
from consensus.runtime.timeouts import PROPOSE_TIMEOUT_S, READ_TIMEOUT_S
from consensus.types import Applied, Consistency

if TYPE_CHECKING:
    import httpx


class Client(RemoteOperations, ProcessBound):
    """An asyncio client for a group.

    The client talks to one member at a time, and fails over to the next if that member cannot
    answer. Concurrent calls share one connection. The client is bound to the event loop in which
    you first use it.

    Example::

        async with Client(["10.0.0.1:8001", "10.0.0.2:8001", "10.0.0.3:8001"]) as client:
            await proxy(client, Counter).add.aio(5)

    Args:
        endpoints: client addresses of the members, "host:port" or URLs. Without a scheme,
            TLS is used if a certificate or a secret is given.
        cacert: the file with the CA that signed the members' certificates. Defaults to the system's
            CAs.
        cert, key: files with this client's certificate and its private key. When these files or
            ``cacert`` are renewed, the next connection uses the new files.
        secret: the shared secret of the group, or a credential from ``create_credential``, instead
            of certificates.
        operation_timeout_s: how long an operation such as ``add_member`` may take, in seconds.

    Raises:
        ConfigError: no endpoint was given, an endpoint is not a valid address, or a file cannot be
            used.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        *,
        cacert: Path | str | None = None,
        cert: Path | str | None = None,
        key: Path | str | None = None,
        secret: str | bytes | None = None,
        operation_timeout_s: float = TIMEOUT_S,
    ) -> None:
        if isinstance(endpoints, str):
            endpoints = endpoints.split(",")
        cert, key, cacert = (Path(path) if path else None for path in (cert, key, cacert))
        files = TlsFiles(cert=cert, key=key, trusted_ca=cacert, flags=("cert", "key", "cacert"))
        secure = not files.empty or secret is not None
        texts = [text for each in endpoints if (text := str(each).strip())]
        if secret is not None:  # members use TLS, whatever scheme their URLs have
            texts = [text.removeprefix("http://") for text in texts]
        self._endpoints = [endpoint_url(text, secure) for text in texts]
        if not self._endpoints:
            raise ConfigError("a client needs at least one endpoint, host:port")
        self._timeout_s = operation_timeout_s
        self._config = config = _configure(self._endpoints, files, secret)
        self._dispatcher = LoopDispatcher(lambda: Endpoints(config))
        weakref.finalize(self, _close_dropped, self._dispatcher).atexit = False

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close all connections."""
        await _close(self._get_dispatcher())

    async def propose(self, command: bytes, timeout_s: float = PROPOSE_TIMEOUT_S) -> Applied:
        """Replicate a command and return its result.

        Unlike a call through a proxy, the command is retried only if it was definitely not applied.

        Args:
            command: the encoded command, for example from ``MethodMachine.encode``.
            timeout_s: the timeout for a call in seconds, including all retries.

        Raises:
            ProposalDropped: the command was not applied; its subclasses name the reason.
            OutcomeUnknown: the command may have been applied, or may be applied later.
            CommandFailed: the command raised an exception. Changes that it made before raising are
                kept.
            BadRequest: the state machine rejected the command, so it was not logged.
        """
        applied = await self._get_dispatcher().propose(command, timeout_s)
        raise_failure(applied.result)
        return applied

    async def query(
        self,
        request: Any,
        consistency: Consistency = Consistency.LINEARIZABLE,
        timeout_s: float = READ_TIMEOUT_S,
    ) -> Any:
        """Return the machine's answer to a read-only request.

        Args:
            request: the encoded request, for example from ``MethodMachine.encode``.
            consistency: whether the answer must reflect every write that was acknowledged before
                the query.
            timeout_s: the timeout for a call in seconds, including all retries.

        Raises:
            ReadFailed: no member answered within ``timeout_s`` seconds.
            BadRequest: the machine raised an exception.
        """
        dispatcher = self._get_dispatcher()
        return await dispatcher.portal.run_async(dispatcher.query(request, consistency, timeout_s))

    def _get_dispatcher(self) -> Dispatcher:
        return self._dispatcher.get()

    @property
    def _route(self) -> Endpoints:
        return cast(Endpoints, self._get_dispatcher().route)

    @property
    def _http(self) -> httpx.AsyncClient:
        self._route.check_open()
        return self._route.http

    async def _diagnose(self, endpoint: str, error: Exception, began_s: float) -> Failure:
        return await self._route.diagnose(endpoint, error, began_s)


async def _close(dispatcher: Dispatcher) -> None:
    await dispatcher.leave()
    await cast(Endpoints, dispatcher.route).close()
    await dispatcher.close()


def _close_dropped(dispatchers: LoopDispatcher) -> None:
    """Close a client that nothing refers to. A finalizer runs in any thread, and must not wait."""
    dispatcher = dispatchers.last
    if isinstance(dispatcher, PoolDispatcher):
        cast(LoopThread, dispatcher.portal).close_soon(_close(dispatcher))
    elif dispatcher is not None:
        dispatcher.portal.call_soon(cast(Endpoints, dispatcher.route).abort)


def _configure(endpoints: list[str], files: TlsFiles, secret: str | bytes | None) -> ClientConfig:
    if secret is not None:
        from consensus.runtime.security.credentials import context_of_client

        if not files.empty:
            raise ConfigError("pass either secret or cacert, cert and key")
        return ClientConfig(endpoints, context_of_client(secret), "another secret")
    if any(endpoint.startswith("https:") for endpoint in endpoints):
        from consensus.runtime.security.renewal import RenewingContext

        tls: ssl.SSLContext = RenewingContext.of(files, client_context)
    else:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    hint = f"{'another' if files.cert else 'a'} client certificate (cert and key)"
    return ClientConfig(endpoints, tls, hint)


class SyncClient(BlockingCaller, BlockingOperations, ProcessBound):
    """A blocking version of ``Client``. It is thread-safe, and keeps working after ``fork``.

    Args:
        endpoints, cacert, cert, key, secret, operation_timeout_s: see ``Client``.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        *,
        cacert: Path | str | None = None,
        cert: Path | str | None = None,
        key: Path | str | None = None,
        secret: str | bytes | None = None,
        operation_timeout_s: float = TIMEOUT_S,
    ) -> None:
        self._operations = self._caller = Client(
            endpoints,
            cacert=cacert,
            cert=cert,
            key=key,
            secret=secret,
            operation_timeout_s=operation_timeout_s,
        )
        self._threads = ProcessLoopThread("raftyard client")
        self._bind()

    def _propose(self, command: bytes, timeout_s: float = PROPOSE_TIMEOUT_S) -> Applied:
        dispatcher = self._get_dispatcher()
        dispatcher.replicate_blocking(pending := dispatcher.raw_command(command, timeout_s))
        applied: Applied = pending.outcome()
        raise_failure(applied.result)
        return applied

    def _query(
        self,
        request: Any,
        consistency: Consistency = Consistency.LINEARIZABLE,
        timeout_s: float = READ_TIMEOUT_S,
    ) -> Any:
        options = CallOptions(consistency, timeout_s)
        return self._get_dispatcher().read_blocking(Target(), request, options)

    propose = blocking(Client.propose, in_caller=_propose)
    query = blocking(Client.query, in_caller=_query)
    status = blocking(Client.status)
    health = blocking(Client.health)
    save_snapshot = blocking(Client.save_snapshot)
    rebuild = blocking(Client.rebuild)
    choose_state = blocking(Client.choose_state)

    def _get_dispatcher(self) -> Dispatcher:
        if self._dispatcher.portal.is_forked:
            self._bind()
        return self._dispatcher

    def _bind(self) -> None:
        created = PoolDispatcher(self._operations._config, self._threads.get())
        self._dispatcher = self._operations._dispatcher.bind(created)

    def __enter__(self) -> SyncClient:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    def close(self) -> None:
        """Close all connections. Safe to call twice."""
        cast(LoopThread, self._get_dispatcher().portal).close(self._operations.close())
