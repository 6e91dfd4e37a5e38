"""The operations of a ``Replica`` on its member and group, for clients."""

from __future__ import annotations

import asyncio
import contextlib
import ssl
import time
from collections.abc import Callable, Coroutine, Iterator
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar

from consensus import errors
from consensus.calls.wire import decode_error
from consensus.hosting.backup import BackupInfo, BackupWriter
from consensus.hosting.blocking import with_aio
from consensus.hosting.health import Health
from consensus.runtime.extras import needs_extra
from consensus.runtime.threads import in_thread
from consensus.types import Consistency

if TYPE_CHECKING:
    import httpx

T = TypeVar("T")

TIMEOUT_S: Final = 30.0
CHECK_TIMEOUT_S: Final = 3.0
"""Seconds for a connection or a health check, and for a response after its request's timeout."""
RETRY_S: Final = 0.1

_REFUSALS: Final = {
    kind.__name__: kind
    for kind in (
        *(errors.BadTransferTarget, errors.GroupUnhealthy),
        *(errors.SnapshotFailed, errors.Unsupported),
    )
}


class Operations:
    """The part of ``Client`` that operates a group."""

    _endpoints: list[str]

    @property
    def _http(self) -> httpx.AsyncClient:
        raise NotImplementedError

    async def backup(
        self,
        path: Path | str,
        *,
        consistency: Consistency = Consistency.LINEARIZABLE,
        timeout_s: float = TIMEOUT_S,
    ) -> BackupInfo:
        """Write a backup to a file on this host; see ``Replica.backup``."""
        consistency = Consistency(consistency)
        # A member may need minutes to copy a large state, and reports its own timeouts.
        timeout = _timeouts(max(timeout_s, 600))

        async def download(endpoint: str, left_s: float) -> BackupInfo:
            body = {"consistency": consistency.value, "timeout_s": left_s}
            with BackupWriter(path) as writer, _unreachable(endpoint):
                url = f"{endpoint}/backup"
                async with self._http.stream("POST", url, json=body, timeout=timeout) as response:
                    if not response.is_success:
                        await response.aread()
                        raise _error_of(endpoint, response)
                    async for data in response.aiter_bytes(1024 * 1024):
                        await in_thread(writer.write, data)
                return await in_thread(writer.finish)

        needs_majority = consistency is Consistency.LINEARIZABLE
        return await self._on_any_member(download, timeout_s, ready=needs_majority)

    async def save_snapshot(self, member: str | None = None, timeout_s: float = TIMEOUT_S) -> int:
        """Let a member write a snapshot; return its index. See ``Replica.save_snapshot``.

        Args:
            member: its name; not needed if the client has one endpoint.
        """
        endpoint = await self._endpoint_of(member)
        return int((await self._operate(endpoint, "/snapshot", {}, timeout_s))["index"])

    async def transfer_leadership(
        self, target: str | None = None, timeout_s: float = TIMEOUT_S
    ) -> str:
        """Make ``target`` the leader, or else any other voter; return the new leader."""

        async def transfer(endpoint: str, left_s: float) -> str:
            answer = await self._operate(endpoint, "/leader", {"target": target}, left_s)
            return str(answer["leader"])

        return await self._on_any_member(transfer, timeout_s, ready=True)

    async def rebuild(self, member: str | None = None, timeout_s: float = TIMEOUT_S) -> None:
        """Replace a member's state with the leader's; see ``Replica.rebuild``.

        Args:
            member: its name; not needed if the client has one endpoint.
        """
        await self._operate(await self._endpoint_of(member), "/rebuild", {}, timeout_s)

    async def health(self, timeout_s: float = CHECK_TIMEOUT_S) -> dict[str, Health]:
        """Return the health of each endpoint. One that does not answer is not live."""
        found = await asyncio.gather(
            *(self._health_of(each, timeout_s) for each in self._endpoints)
        )
        return dict(zip(self._endpoints, found, strict=True))

    async def _health_of(self, endpoint: str, timeout_s: float) -> Health:
        try:
            answer = await self._read(endpoint, "/health", "live", timeout_s)
        except errors.ConsensusError as error:
            return Health(False, False, (str(error),))
        return Health(answer["live"], answer["ready"], tuple(answer.get("problems", ())))

    async def _endpoint_of(self, member: str | None) -> str:
        if member is None:
            if len(self._endpoints) > 1:
                raise errors.ConfigError("name the member: there are several endpoints")
            return self._endpoints[0]
        seen = []
        for endpoint in self._endpoints:
            try:
                if (name := (await self._read(endpoint, "/status", "name"))["name"]) == member:
                    return endpoint
                seen.append(f"{endpoint} is {name!r}")
            except errors.ConsensusError as error:
                seen.append(str(error))
        raise errors.UnknownMember(f"no endpoint is the member {member!r}: {'; '.join(seen)}")

    async def _on_any_member(
        self, call: Callable[[str, float], Coroutine[Any, Any, T]], timeout_s: float, *, ready: bool
    ) -> T:
        """Call ready members, or all live ones, until one succeeds; healthy ones first."""
        ends_s = time.monotonic() + timeout_s
        while True:
            reasons: list[str] = []
            found = await self.health()
            for endpoint, health in sorted(found.items(), key=lambda item: not item[1]):
                if not (health.ready if ready else health.live):
                    reasons += health.problems[:1]
                    continue
                try:
                    return await call(endpoint, max(1.0, ends_s - time.monotonic()))
                except (
                    errors.ReadFailed,
                    errors.QueueFull,
                    errors.Halted,
                    errors.Stopped,
                ) as error:
                    reasons.append(str(error))
            if time.monotonic() >= ends_s:
                raise errors.ReadFailed(f"no member is ready: {'; '.join(reasons)}")
            await asyncio.sleep(RETRY_S)

    async def _read(
        self, endpoint: str, path: str, expected: str, timeout_s: float = CHECK_TIMEOUT_S
    ) -> dict[str, Any]:
        with _unreachable(endpoint):
            response = await self._http.get(endpoint + path, timeout=timeout_s)
            if expected not in (answer := _json_of(response)):
                raise _error_of(endpoint, response)
            return answer

    async def _operate(
        self, endpoint: str, path: str, body: dict[str, Any], timeout_s: float
    ) -> dict[str, Any]:
        timeout = _timeouts(timeout_s + 2 * CHECK_TIMEOUT_S)
        with _unreachable(endpoint):
            body = {**body, "timeout_s": timeout_s}
            response = await self._http.post(endpoint + path, json=body, timeout=timeout)
            if not response.is_success or "outcome" not in (answer := _json_of(response)):
                raise _error_of(endpoint, response)
            return answer


class BlockingOperations:
    """The part of ``SyncClient`` that operates a group."""

    _client: Operations

    def _run(self, call: Coroutine[Any, Any, T]) -> T:
        raise NotImplementedError

    @with_aio
    def backup(
        self,
        path: Path | str,
        *,
        consistency: Consistency = Consistency.LINEARIZABLE,
        timeout_s: float = TIMEOUT_S,
    ) -> BackupInfo:
        """See ``Client.backup``."""
        return self._run(self._client.backup(path, consistency=consistency, timeout_s=timeout_s))

    @with_aio
    def save_snapshot(self, member: str | None = None, timeout_s: float = TIMEOUT_S) -> int:
        """See ``Client.save_snapshot``."""
        return self._run(self._client.save_snapshot(member, timeout_s))

    @with_aio
    def transfer_leadership(self, target: str | None = None, timeout_s: float = TIMEOUT_S) -> str:
        """See ``Client.transfer_leadership``."""
        return self._run(self._client.transfer_leadership(target, timeout_s))

    @with_aio
    def rebuild(self, member: str | None = None, timeout_s: float = TIMEOUT_S) -> None:
        """See ``Client.rebuild``."""
        self._run(self._client.rebuild(member, timeout_s))

    @with_aio
    def health(self, timeout_s: float = CHECK_TIMEOUT_S) -> dict[str, Health]:
        """See ``Client.health``."""
        return self._run(self._client.health(timeout_s))


def _timeouts(response_s: float) -> tuple[float, float, float, float]:
    """Return httpx's timeouts to connect, read, write, and get a pooled connection."""
    return CHECK_TIMEOUT_S, response_s, response_s, response_s


@contextlib.contextmanager
def _unreachable(endpoint: str) -> Iterator[None]:
    with needs_extra("client"):
        import httpx

    try:
        yield
    except (httpx.HTTPError, ssl.SSLError) as error:
        reason = str(error) or type(error).__name__
        is_refused = isinstance(error, httpx.ConnectError) and "attempts failed" in reason
        if not (is_refused or isinstance(error, httpx.TimeoutException)):
            reason += " (does it need another secret or certificate?)"
        raise errors.ReadFailed(f"{endpoint} did not answer: {reason}") from None


def _json_of(response: httpx.Response) -> dict[str, Any]:
    try:
        return dict(response.json())
    except (ValueError, TypeError):
        return {}


def _error_of(endpoint: str, response: httpx.Response) -> errors.ConsensusError:
    answer = _json_of(response)
    if response.status_code == HTTPStatus.NOT_FOUND or "outcome" not in answer:
        return errors.Unsupported(
            f"{endpoint} has no route {response.url.path}: it is not a client port, or runs an "
            "older release"
        )
    kind = _REFUSALS.get(str(answer.get("error")))
    return kind(answer.get("message")) if kind else decode_error(answer)
