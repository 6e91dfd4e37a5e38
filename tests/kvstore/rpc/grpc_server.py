"""A gRPC server with test methods on a free port."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Callable
from typing import Any

import attrs

from consensus.runtime.security.tls import TlsFiles
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.rpc.grpc_asgi import GrpcApp
from kvstore.rpc.registry import Kind, Method, Registry
from kvstore.server.listeners import Listeners
from kvstore.server.workers.channel import WorkerConfig
from kvstore.server.workers.dispatch import Dispatcher
from kvstore.server.workers.relay import Relay

SERVICE = "test.Echo"
MODE = "task"
"""Or "no task" for unary calls, or "worker": also through a worker's channel."""


@attrs.define
class Served:
    """A running server."""

    address: str
    app: GrpcApp
    listeners: Listeners


def echo_method(name: str, kind: Kind, handler: Callable[..., Any]) -> Method:
    """Return a method with a PutRequest and a RangeResponse."""
    needs_task = MODE == "task" or kind is not Kind.UNARY
    return Method(SERVICE, name, pb.PutRequest, pb.RangeResponse, kind, handler, needs_task)


@contextlib.asynccontextmanager
async def relayed(app: GrpcApp) -> AsyncIterator[Relay]:
    """Yield the application of a worker; both ends of its channel are in this process."""
    connect = asyncio.get_running_loop().create_unix_connection
    main, worker = socket.socketpair()
    transport, dispatcher = await connect(lambda: Dispatcher(app, lambda: None), sock=main)
    _, relay = await connect(Relay, sock=worker)
    dispatcher.post("on_config", WorkerConfig(TlsFiles(), app.unary_paths, {}))
    await relay.config
    try:
        yield relay
    finally:
        transport.abort()
        await relay.closed.wait()


@contextlib.asynccontextmanager
async def serve(
    *methods: Method,
    max_request_bytes: int = 1_572_864,
    **options: Any,
) -> AsyncIterator[Served]:
    """Serve ``methods`` on a free loopback port until the block ends."""
    app = GrpcApp(Registry(methods), max_request_bytes, **options)
    bound = socket.create_server(("127.0.0.1", 0))
    async with relayed(app) if MODE == "worker" else contextlib.nullcontext(app) as front:
        listeners = Listeners(front, [bound])
        await listeners.start()
        try:
            yield Served(f"127.0.0.1:{bound.getsockname()[1]}", app, listeners)
        finally:
            app.close()
            await listeners.stop()
