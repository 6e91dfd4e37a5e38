"""The gRPC methods of all services, which ``grpc_asgi`` and the JSON ``gateway`` serve.

A unary handler receives a request and its ``Call``, and returns the response. A streaming handler
receives one ``Stream``. Both report an error by raising ``kvstore.errors.EtcdError``.
"""

from __future__ import annotations

import enum
import re
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from typing import Any, ClassVar, Protocol, TypeVar

import attrs
from google.protobuf.descriptor import ServiceDescriptor
from google.protobuf.message import DecodeError, Message
from google.protobuf.message_factory import GetMessageClass

from consensus.runtime.stats import Durations
from kvstore.auth import authenticator
from kvstore.errors import Code, Status
from kvstore.rpc.batches import Shortcut
from kvstore.rpc.framing import internal_error

RequestT_co = TypeVar("RequestT_co", bound=Message, covariant=True)

Metadata = Mapping[bytes, bytes]
"""Request headers by lower-case name."""


class Kind(enum.Enum):
    """The kinds of gRPC methods; the values are the ``grpc_type`` label of etcd's metrics."""

    UNARY = "unary"
    CLIENT_STREAM = "client_stream"
    SERVER_STREAM = "server_stream"
    BIDI_STREAM = "bidi_stream"


class Call(authenticator.Call, Protocol):
    """The part of a call that handlers may use."""

    @property
    def client_host(self) -> str:
        """The client's address without its port; empty if it is unknown."""

    @property
    def ends_s(self) -> float:
        """When its deadline cancels the call (``time.monotonic``); infinite without a deadline."""


class Stream(Call, Protocol[RequestT_co]):
    """A streaming call. One task may receive requests while another one sends responses."""

    def __aiter__(self) -> AsyncIterator[RequestT_co]:
        """Yield requests until the client half-closes the call."""

    async def send(self, response: Message | bytes) -> None:
        """Send a response, serialized or not; waits for the client's flow control window."""

    async def send_all(self, responses: Sequence[bytes]) -> None:
        """Send several serialized responses at once; waits as ``send`` does."""


@attrs.define(slots=True)
class MethodStats:
    """Counters of one method for the metrics."""

    started: int = 0
    received: int = 0
    sent: int = 0
    handled: dict[Code, int] = attrs.field(factory=dict)
    durations: Durations | None = None

    def finish(self, code: Code) -> None:
        """Count a finished call."""
        self.handled[code] = self.handled.get(code, 0) + 1


Handler = Callable[..., Awaitable[Any]]


@attrs.frozen(slots=True, eq=False)
class Method:
    """A gRPC method with its message classes and its handler."""

    service: str
    name: str
    request: type[Message]
    response: type[Message]
    kind: Kind
    handler: Handler
    needs_task: bool = True
    """False if ``kvstore.rpc.unary`` may run the handler."""
    first_message: Handler | None = None
    """For a stream, an optional unary handler: see ``kvstore.http2.unary.FirstMessageHandler``.
    ``kvstore.rpc.interceptor`` does not check its calls."""
    shortcut: Shortcut | None = None
    """Gets a request before ``kvstore.rpc.unary`` runs ``handler`` or ``first_message``."""
    stats: MethodStats = attrs.field(factory=MethodStats, init=False)

    @property
    def path(self) -> str:
        """The path of requests."""
        return f"/{self.service}/{self.name}"

    def decode(self, payload: bytes) -> Message:
        """Return a request message; raise ``EtcdError`` (INTERNAL) if it is malformed."""
        try:
            return self.request.FromString(payload)
        except DecodeError as error:
            raise internal_error(f"grpc: error unmarshalling request: {error}") from None


class Service:
    """A gRPC service. Subclasses have a handler for each method, named in snake_case."""

    descriptor: ClassVar[ServiceDescriptor]
    needs_tasks: ClassVar[bool] = True
    """False if no unary handler uses its task."""

    def methods(self, **handlers: Handler) -> Iterator[Method]:
        """Yield the methods of the service; ``handlers`` are those that other modules have."""
        for method in self.descriptor.methods:
            if method.client_streaming:
                kind = Kind.BIDI_STREAM if method.server_streaming else Kind.CLIENT_STREAM
            else:
                kind = Kind.SERVER_STREAM if method.server_streaming else Kind.UNARY
            name = re.sub("(?<=[a-z])(?=[A-Z])", "_", method.name).lower()
            yield Method(
                self.descriptor.full_name,
                method.name,
                GetMessageClass(method.input_type),
                GetMessageClass(method.output_type),
                kind,
                handlers.get(name) or getattr(self, name),
                needs_task=self.needs_tasks or kind is not Kind.UNARY,
                first_message=getattr(self, f"{name}_first_message", None),
                shortcut=getattr(self, f"{name}_shortcut", None),
            )


class Registry:
    """The methods of a server, by path."""

    def __init__(self, methods: Iterable[Method]) -> None:
        self.methods = {method.path: method for method in methods}
        self._services = {method.service for method in self.methods.values()}

    def unimplemented(self, path: str) -> Status:
        """Return the status for a path without a method, in the words of grpc-go."""
        service, slash, name = path.removeprefix("/").rpartition("/")
        if not slash:
            return Status(Code.UNIMPLEMENTED, f'malformed method name: "{path}"')
        if service not in self._services:
            return Status(Code.UNIMPLEMENTED, f"unknown service {service}")
        return Status(Code.UNIMPLEMENTED, f"unknown method {name} for service {service}")
