"""Calls RPC methods on behalf of the user of one request."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any

from google.protobuf.message import Message

from kvstore.errors import EtcdError
from kvstore.rpc.registry import Metadata, Method, Registry
from kvstore.rpc.status import StatusOf, handler_status

OnResponse = Callable[[Any], Awaitable[None]]


class UserCalls:
    """Calls methods such as "KV/Range" with a token, and raises all errors as ``EtcdError``."""

    certificate_name = ""
    """Certificates do not identify users here: a browser also sends them for other sites."""
    ends_s = math.inf

    def __init__(
        self, registry: Registry, status_of: StatusOf, token: bytes, client_host: str
    ) -> None:
        self.metadata: Metadata = {b"authorization": token} if token else {}
        self.client_host = client_host
        self._registry = registry
        self._status_of = status_of

    def anonymous(self) -> UserCalls:
        """Return a copy without the token."""
        return UserCalls(self._registry, self._status_of, b"", self.client_host)

    def method(self, name: str) -> Method:
        """Return a method of etcd's API."""
        return self._registry.methods[f"/etcdserverpb.{name}"]

    async def unary(self, name: str, /, **fields: Any) -> Any:
        """Return the response to a request with these fields."""
        method = self.method(name)
        return _parse(method, await self._run(method, method.request(**fields), self))

    async def stream(
        self, name: str, requests: AsyncIterator[Message], on_response: OnResponse
    ) -> None:
        """Run a streaming call until it ends."""
        method = self.method(name)
        await self._run(method, _Stream(self, method, requests, on_response))

    async def _run(self, method: Method, *arguments: object) -> Any:
        try:
            return await method.handler(*arguments)
        except Exception as error:
            raise EtcdError(handler_status(error, method.path, self._status_of)) from error


class _Stream:
    """Implements ``kvstore.rpc.registry.Stream``."""

    def __init__(
        self,
        calls: UserCalls,
        method: Method,
        requests: AsyncIterator[Message],
        on_response: OnResponse,
    ) -> None:
        self.metadata = calls.metadata
        self.client_host = calls.client_host
        self.certificate_name = calls.certificate_name
        self.ends_s = calls.ends_s
        self._method = method
        self._requests = requests
        self._on_response = on_response

    def __aiter__(self) -> AsyncIterator[Message]:
        return self._requests

    async def send(self, response: Message | bytes) -> None:
        await self._on_response(_parse(self._method, response))

    async def send_all(self, responses: Sequence[bytes]) -> None:
        for response in responses:
            await self.send(response)


def _parse(method: Method, response: Message | bytes) -> Message:
    return response if isinstance(response, Message) else method.response.FromString(response)
