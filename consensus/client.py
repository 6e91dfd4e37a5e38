"""Clients of members that run ``raftyard serve``."""

from __future__ import annotations

import asyncio
import ssl
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import httpx

from consensus.errors import (
    ConfigError,
    Halted,
    NotLeader,
    OutcomeUnknown,
    ProposalDropped,
    ReadFailed,
    Stopped,
)
from consensus.machines.results import raise_failure
from consensus.node.node import CHANGE_TIMEOUT_S, PROPOSE_TIMEOUT_S, READ_TIMEOUT_S
from consensus.runtime.loopthread import LoopThread
from consensus.runtime.tls import TlsFiles, client_context
from consensus.serve.wire import (
    ANSWERED,
    APPLIED,
    CHANGED,
    decode_error,
    decode_result,
    encode_changes,
    encode_command,
)
from consensus.sync import BlockingCaller
from consensus.types import Applied, Consistency, MemberChange

CONNECT_TIMEOUT_S: Final = 1.0
RETRY_S: Final = 0.05
"""Seconds before another member is tried."""
RESPONSE_MARGIN_S: Final = 1.0
"""Seconds that a response may arrive after the timeout of its request, so that the server can
report the timeout itself. Otherwise the outcome would be unknown."""


class Client:
    """A client of one group.

    It uses one member at a time, and the next one if that member cannot answer. A command is sent
    again only if it was certainly not applied.

    Example::

        async with Client(["10.0.0.1:2379", "10.0.0.2:2379", "10.0.0.3:2379"]) as client:
            await proxy(client, Counter).add.aio(5)

    Args:
        endpoints: client addresses of the members, "host:port" or URLs. Without a scheme,
            TLS is used if a certificate is given.
        cacert: file with the CA of the members' certificates; by default the system's CAs.
        cert, key: files with this client's certificate and its private key.

    Raises:
        ConfigError: there is no endpoint, one is not an address, or a file cannot be used.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        *,
        cacert: Path | str | None = None,
        cert: Path | str | None = None,
        key: Path | str | None = None,
    ) -> None:
        if isinstance(endpoints, str):
            endpoints = endpoints.split(",")
        cert, key, cacert = (Path(path) if path else None for path in (cert, key, cacert))
        files = TlsFiles(cert=cert, key=key, trusted_ca=cacert, flags=("cert", "key", "cacert"))
        self._endpoints = [
            _url(each.strip(), not files.empty) for each in endpoints if each.strip()
        ]
        if not self._endpoints:
            raise ConfigError("a client needs at least one endpoint, host:port")
        self._current = 0
        self._has_cert = cert is not None
        secure = any(endpoint.startswith("https:") for endpoint in self._endpoints)
        self._tls = client_context(files) if secure else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._http = self._new_pool()
        self._accepted_by: set[str] = set()
        """https:// endpoints that have accepted this client's certificate."""

    def _new_pool(self) -> httpx.AsyncClient:
        return httpx.AsyncClient(trust_env=False, verify=self._tls)

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close all connections."""
        await self._http.aclose()

    async def propose(self, command: bytes, timeout_s: float = PROPOSE_TIMEOUT_S) -> Applied:
        """Replicate a command and return its result.

        Args:
            command: as from ``MethodMachine.encode``.
            timeout_s: how long it may take with all retries, in seconds.

        Raises:
            ProposalDropped: the command was not applied; its subclasses name the reason.
            OutcomeUnknown: the command may have been applied, or may be applied later.
            CommandFailed: the command raised an exception; what it had changed before remains.
            BadRequest: the machine does not accept the command; it was not logged.
        """
        response = await self._retry("/propose", encode_command(command), timeout_s, write=True)
        result = decode_result(response["result"])
        raise_failure(result)
        return Applied(response["term"], response["index"], result)

    async def query(
        self,
        request: Any,
        consistency: Consistency = Consistency.LINEARIZABLE,
        timeout_s: float = READ_TIMEOUT_S,
    ) -> Any:
        """Return the machine's answer to a read-only request.

        Args:
            request: bytes, as from ``MethodMachine.encode``.
            consistency: whether the answer must include every write acknowledged before.
            timeout_s: how long it may take with all retries, in seconds.

        Raises:
            ReadFailed: no member answered within ``timeout_s`` seconds.
            BadRequest: the machine raised an exception.
        """
        body = {**encode_command(request), "consistency": consistency.value}
        return decode_result((await self._retry("/query", body, timeout_s, write=False))["result"])

    async def change_membership(
        self, changes: Sequence[MemberChange], timeout_s: float = CHANGE_TIMEOUT_S
    ) -> None:
        """Change the members of the group; see ``Node.change_membership``.

        Raises:
            ProposalDropped: nothing was changed; its subclasses name the reason.
            OutcomeUnknown: the change may have been made, or may be made later.
            BadRequest: the change was refused; the message says why.
        """
        await self._retry("/members", encode_changes(changes), timeout_s, write=True)

    async def status(self, timeout_s: float = CONNECT_TIMEOUT_S) -> dict[str, dict[str, Any]]:
        """Return the status of each endpoint, or ``{"error": reason}`` if it does not answer."""

        async def get(endpoint: str) -> dict[str, Any]:
            try:
                response = await self._http.get(f"{endpoint}/status", timeout=timeout_s)
                return dict(response.json())
            except (httpx.HTTPError, ssl.SSLError, ValueError) as error:
                return {"error": _reason(error)}

        found = await asyncio.gather(*map(get, self._endpoints))
        return dict(zip(self._endpoints, found, strict=True))

    async def _retry(
        self, path: str, body: dict[str, Any], timeout_s: float, *, write: bool
    ) -> dict[str, Any]:
        """Send a request to one member after the other until it succeeds or may have."""
        ends_s = time.monotonic() + timeout_s
        while True:
            left_s = max(0.001, ends_s - time.monotonic())
            try:
                return await self._send(path, body, left_s, write=write)
            except (ProposalDropped, ReadFailed, Halted, Stopped) as error:
                if time.monotonic() + RETRY_S >= ends_s:
                    kind = ProposalDropped if write else ReadFailed
                    raise (error if isinstance(error, kind) else kind(str(error))) from None
                self._current += 1
                await asyncio.sleep(RETRY_S)

    async def _send(
        self, path: str, body: dict[str, Any], timeout_s: float, *, write: bool
    ) -> dict[str, Any]:
        endpoint = self._endpoints[self._current % len(self._endpoints)]
        if endpoint.startswith("https:") and endpoint not in self._accepted_by:
            await self._check_accepted(endpoint, timeout_s)
        try:
            http_response = await self._http.post(
                endpoint + path,
                json={**body, "timeout_s": timeout_s},
                timeout=httpx.Timeout(timeout_s + RESPONSE_MARGIN_S, connect=CONNECT_TIMEOUT_S),
            )
            response = http_response.json()
        except (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout) as error:
            # Nothing was sent.
            raise NotLeader(None, f"{endpoint} cannot be reached: {_reason(error)}") from None
        except (httpx.HTTPError, ssl.SSLError, ValueError) as error:
            if write:  # it is not repeated, so the next call must choose another member
                self._current += 1
            message = f"{endpoint} did not answer: {_reason(error)}"
            raise (OutcomeUnknown if write else ReadFailed)(message) from None
        if not isinstance(response, dict):
            response = {}
        if response.get("outcome") not in (APPLIED, ANSWERED, CHANGED):
            raise decode_error(response)
        return response

    async def _check_accepted(self, endpoint: str, timeout_s: float) -> None:
        """Make a request without an effect: TLS 1.3 refuses a client only after it has sent one."""
        timeout = httpx.Timeout(timeout_s + RESPONSE_MARGIN_S, connect=CONNECT_TIMEOUT_S)
        try:
            await self._http.get(f"{endpoint}/status", timeout=timeout)
        except (httpx.ConnectError, httpx.TimeoutException) as error:
            raise NotLeader(None, f"{endpoint} cannot be reached: {_reason(error)}") from None
        except (httpx.HTTPError, ssl.SSLError):
            needed = "another" if self._has_cert else "a"
            raise NotLeader(
                None,
                f"{endpoint} closed the connection; it may require {needed} client certificate "
                "(cert and key)",
            ) from None
        self._accepted_by.add(endpoint)


def _reason(error: Exception) -> str:
    return str(error) or type(error).__name__


def _url(endpoint: str, tls: bool) -> str:
    scheme = "https" if tls else "http"
    try:
        url = urlsplit(endpoint if "://" in endpoint else f"{scheme}://{endpoint}")
        if url.scheme in (scheme, "https") and url.hostname and url.port:
            return f"{url.scheme}://{url.netloc}"
    except ValueError:
        pass
    raise ConfigError(f"endpoint {endpoint!r} is not host:port or {scheme}://host:port")


class SyncClient(BlockingCaller):
    """A ``Client`` with blocking calls. It can be shared by threads, and works after ``fork``.

    Args:
        endpoints, cacert, cert, key: see ``Client``.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        *,
        cacert: Path | str | None = None,
        cert: Path | str | None = None,
        key: Path | str | None = None,
    ) -> None:
        self._client = Client(endpoints, cacert=cacert, cert=cert, key=key)
        self._fork_lock = threading.Lock()
        super().__init__(self._client, "raftyard client")

    @property
    def _thread(self) -> LoopThread:
        if self._loop_thread.is_forked:
            with self._fork_lock:
                if self._loop_thread.is_forked:
                    self._client._http = self._client._new_pool()
                    self._loop_thread = LoopThread("raftyard client")
        return self._loop_thread

    def __enter__(self) -> SyncClient:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    def close(self) -> None:
        """Close all connections. Safe to call twice."""
        if not self._thread.closed:
            self._run(self._client.close())
            self._thread.close()

    def change_membership(
        self, changes: Sequence[MemberChange], timeout_s: float = CHANGE_TIMEOUT_S
    ) -> None:
        """Change the members of the group; see ``Client.change_membership``."""
        self._run(self._client.change_membership(changes, timeout_s))

    def status(self, timeout_s: float = CONNECT_TIMEOUT_S) -> dict[str, dict[str, Any]]:
        """Return the status of each endpoint; see ``Client.status``."""
        return self._run(self._client.status(timeout_s))
