"""The removal of a CA closes its connections, and no others."""

import asyncio
import contextlib
import socket

import pytest

from consensus.runtime.net.descriptors import Acceptor
from consensus.runtime.security.certificates import Certificates
from consensus.runtime.security.tls import TlsFiles, client_context, server_context
from consensus.transport.dialling import connect
from kvstore.http2.listener import RefusalLog
from kvstore.http2.tls import TlsListener
from tests.certificates import Authority


class Echo(asyncio.Protocol):
    def connection_made(self, transport):
        self.data_received = transport.write


@pytest.mark.parametrize("side", ["port", "kvstore's port", "dialling"])
async def test_only_the_connections_of_a_removed_ca_are_closed(side, tmp_path, monkeypatch):
    def files(authority, ca_file):
        cert, key = authority.sign(f"of-{authority.file.stem}-{ca_file.stem}")
        return TlsFiles(cert=cert, key=key, trusted_ca=ca_file)

    async def echoes(reader, writer):
        writer.write(b"x")
        return await reader.read(1) == b"x"

    monkeypatch.setattr("consensus.runtime.security.certificates.CHECK_INTERVAL_S", 0.01)
    old, new, trusted = Authority(tmp_path, "old"), Authority(tmp_path, "new"), tmp_path / "both"
    trusted.write_bytes(old.file.read_bytes() + new.file.read_bytes())
    member, streams = Certificates(peers=files(new, trusted)), []
    async with asyncio.timeout(30), contextlib.AsyncExitStack() as stack:
        stack.callback(asyncio.create_task(member.run()).cancel)
        for other in (files(old, new.file), files(new, new.file)):
            bound = socket.create_server(("127.0.0.1", 0))
            server, client = member.peers_in, client_context(other)
            if side == "dialling":
                server, client = server_context(other), member.peers_out
            if side == "kvstore's port":
                acceptor = Acceptor(bound, TlsListener(server, Echo, RefusalLog()).accept)
            else:
                acceptor = Acceptor(bound, Echo, server)
            stack.push_async_callback(acceptor.stop)
            streams.append(await connect(f"127.0.0.1:{bound.getsockname()[1]}", client, 30))
            stack.callback(streams[-1][1].transport.abort)
            assert await echoes(*streams[-1])
        new.renew()  # its certificate changes, but it stays trusted
        trusted.write_bytes(new.file.read_bytes())
        with contextlib.suppress(ConnectionError):
            assert await streams[0][0].read() == b""
        assert await echoes(*streams[1])
