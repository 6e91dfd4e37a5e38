"""The other side for ports and clients. It shows a setup's chain, and verifies nothing."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl

from consensus import Client
from consensus.runtime.security.tls import TlsFiles, presenting_context
from kvstore.client import AsyncClient, Tls
from tests.interop import require_etcd
from tests.kvstore.cli.kvctl.running import clean_environment

PATIENCE_S = 60


class Visitor:
    """Connects to one port. It is a peer port if ``path`` is empty."""

    def __init__(self, address: str, path: str, files: TlsFiles, version: ssl.TLSVersion) -> None:
        host, port = address.split(":")
        self._address, self._path = (host, int(port)), path
        self._context = presenting_context(ssl.PROTOCOL_TLS_CLIENT, files)
        self._context.maximum_version = version
        self._context.options &= ~ssl.OP_IGNORE_UNEXPECTED_EOF  # a default of some releases
        self._session = None
        self.has_resumed = False

    def without_tickets(self) -> Visitor:
        """Resume sessions of TLS 1.2 by their identifiers."""
        self._context.options |= ssl.OP_NO_TICKET
        return self

    def is_accepted(self) -> bool:
        """Connect, with the session of the last accepted connection."""
        with socket.create_connection(self._address, PATIENCE_S) as plain:
            try:
                with self._context.wrap_socket(plain, session=self._session) as tls:
                    return self._converse(tls)
            except ssl.SSLError, ConnectionError:
                return False

    def _converse(self, tls: ssl.SSLSocket) -> bool:
        session = tls.session
        self.has_resumed = tls.session_reused
        if not self._path:
            tls.unwrap()  # only a port that has accepted the connection ends it in order
        else:
            request = f"GET {self._path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n"
            tls.sendall(request.encode())
            if not tls.recv(4096).startswith(b"HTTP/1.1 200"):
                return False
            session = tls.session  # the ticket of TLS 1.3 follows the handshake
        self._session = session
        return True


@contextlib.asynccontextmanager
async def etcdctl(url: str, ca: str):
    command = [require_etcd("etcdctl"), f"--endpoints={url}", f"--cacert={ca}", "get", "key"]
    patience = {f"ETCDCTL_{name}_TIMEOUT": f"{PATIENCE_S}s" for name in ("DIAL", "COMMAND")}
    process = await asyncio.create_subprocess_exec(*command, env=clean_environment(patience))
    try:
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()


@contextlib.asynccontextmanager
async def library_client(url: str, ca: str):
    async with Client(url, cacert=ca) as client, _running(client.status(PATIENCE_S)):
        yield


@contextlib.asynccontextmanager
async def kvstore_client(url: str, ca: str):
    client = AsyncClient(url, tls=Tls(ca), timeout_s=PATIENCE_S, dial_timeout_s=PATIENCE_S)
    async with client, _running(client.get("key")):
        yield


@contextlib.asynccontextmanager
async def _running(call):
    task = asyncio.ensure_future(call)
    try:
        yield
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def is_accepted_by(client, files: TlsFiles) -> bool:
    """Return whether a client that has the CA file sends data to a server with the certificate."""
    context = presenting_context(ssl.PROTOCOL_TLS_SERVER, files)
    context.set_alpn_protocols(["h2", "http/1.1"])

    def receives_data(listener: socket.socket) -> bool:
        with listener.accept()[0] as plain:
            listener.close()  # so that no second attempt is cancelled in its handshake
            plain.settimeout(PATIENCE_S)
            try:
                with context.wrap_socket(plain.dup(), server_side=True) as tls:
                    return bool(tls.recv(1))
            except ssl.SSLError, ConnectionError:
                with contextlib.suppress(ConnectionError):
                    while plain.recv(4096):  # until the client has closed its socket
                        pass
                return False

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(PATIENCE_S)
        async with client(f"https://127.0.0.1:{listener.getsockname()[1]}", str(files.trusted_ca)):
            return await asyncio.to_thread(receives_data, listener)
