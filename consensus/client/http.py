"""Calls over HTTP, for members behind an HTTP proxy. They need httpx."""

from __future__ import annotations

import asyncio
import ssl
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from consensus.calls.links import Link, Outcome, Poll, PollResult
from consensus.client import wire
from consensus.client.failures import classify
from consensus.errors import NotLeader, OutcomeUnknown, ReadFailed
from consensus.runtime.extras import needs_extra
from consensus.runtime.timeouts import PROPOSE_TIMEOUT_S, READ_TIMEOUT_S
from consensus.types import Applied, Consistency

if TYPE_CHECKING:
    import httpx


def new_pool(tls: ssl.SSLContext) -> httpx.AsyncClient:
    """Return a pool of HTTP connections."""
    with needs_extra("client"):
        import httpx

        from consensus.client.http_transport import FailoverTransport
    return httpx.AsyncClient(trust_env=False, transport=FailoverTransport(tls))


class HttpLink(Link):
    """The link to a member that answers HTTP only.

    Args:
        connect_timeout_s: for a new connection, including the round trips to this member.
    """

    def __init__(self, pool: httpx.AsyncClient, endpoint: str, connect_timeout_s: float) -> None:
        self._pool = pool
        self._endpoint = endpoint
        self._connect_timeout_s = connect_timeout_s
        self.created_s = time.monotonic()

    async def propose(self, command: bytes, timeout_s: float = PROPOSE_TIMEOUT_S) -> Applied:
        response = await self._post("/propose", wire.encode_command(command), timeout_s)
        return Applied(response["term"], response["index"], wire.decode_result(response["result"]))

    async def propose_batch(
        self, commands: list[bytes], timeout_s: float, *, checked: bool, deduplicated: bool
    ) -> Sequence[Outcome]:
        async def propose(command: bytes) -> Outcome:
            try:
                return await self.propose(command, timeout_s)
            except Exception as error:
                return error

        return await asyncio.gather(*map(propose, commands))

    async def query(
        self,
        request: Any,
        consistency: Consistency = Consistency.LINEARIZABLE,
        timeout_s: float = READ_TIMEOUT_S,
    ) -> Any:
        body = {**wire.encode_command(request), "consistency": consistency.value}
        return wire.decode_result((await self._post("/query", body, timeout_s))["result"])

    async def poll(self, poll: Poll, timeout_s: float) -> PollResult:
        raise ReadFailed(f"{self._endpoint} has no watches or events: an HTTP proxy is in between")

    async def _post(self, path: str, body: dict[str, Any], timeout_s: float) -> dict[str, Any]:
        import httpx

        write = path == "/propose"
        lost = OutcomeUnknown if write else ReadFailed
        try:
            http_response = await self._pool.post(
                self._endpoint + path,
                json={**body, "timeout_s": min(timeout_s, wire.TIMEOUT_S_MAX)},
                timeout=httpx.Timeout(
                    timeout_s + wire.RESPONSE_MARGIN_S, connect=self._connect_timeout_s
                ),
            )
            response = http_response.json()
        except (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout) as error:
            message = f"{self._endpoint} {classify(error).text}"  # nothing was sent
            raise (NotLeader(None, message) if write else ReadFailed(message)) from None
        except (httpx.HTTPError, ssl.SSLError) as error:
            raise lost(f"{self._endpoint} {classify(error).text}") from None
        except ValueError:
            status = http_response.status_code
            raise lost(f"{self._endpoint} answered with status {status} and without JSON") from None
        if not isinstance(response, dict):
            response = {}
        if response.get("outcome") not in (wire.APPLIED, wire.ANSWERED):
            raise wire.client_error(response, write=write)
        return response
