"""TLS to servers that ask their clients for certificates, made for the test."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import socketserver
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import attrs
import pytest

from consensus.client.failures import CLOSED
from consensus.runtime.security.tls import TlsFiles, client_context, server_context
from kvstore.client import AsyncClient, Client, EndpointsUnavailable, Tls
from kvstore.client.errors import TlsProblem
from kvstore.client.unverified import fetch_certificate
from tests.certificates import Authority
from tests.interop import free_ports
from tests.kvstore.cli.kvctl.running import etcdctl, kvctl
from tests.kvstore.processes import Process, cluster

KINDS = ["kvstore", pytest.param("etcd", marks=pytest.mark.interop)]


@attrs.frozen
class Files:
    """The authority's certificate, and the client's own with its key."""

    ca: Path
    cert: Path
    key: Path

    @property
    def tls(self) -> Tls:
        """For our client."""
        return Tls(ca_file=str(self.ca), cert_file=str(self.cert), key_file=str(self.key))

    @property
    def flags(self) -> list[str]:
        """For kvctl and etcdctl."""
        return [f"--cacert={self.ca}", f"--cert={self.cert}", f"--key={self.key}"]


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="module")
def files(authority: Authority) -> Files:
    return Files(authority.file, *authority.sign("client"))


@pytest.fixture(scope="module", params=KINDS)
def secure(
    request: pytest.FixtureRequest,
    authority: Authority,
    files: Files,
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[Process]:
    """A server that speaks TLS to clients with certificates only."""
    cert, key = authority.sign("server")

    def prepare(servers: list[Process]) -> None:
        for server in servers:
            server.tls = client_context(
                TlsFiles(cert=files.cert, key=files.key, trusted_ca=authority.file)
            )
            server.command = [
                each.replace("http://", "https://") if "client-urls" in each else each
                for each in server.command
            ]

    flags = [
        f"--cert-file={cert}",
        f"--key-file={key}",
        f"--trusted-ca-file={authority.file}",
        "--client-cert-auth",
    ]
    directory = tmp_path_factory.mktemp("tls")
    with cluster(request.param, directory, 1, *flags, prepare=prepare) as (server,):
        yield server


def refusal_of(server: Process) -> str:
    """What a client without a certificate is told. etcd closes at once, which may overtake that."""
    ours = "kvstore.cli.server" in server.command
    return "it requires a client certificate" if ours else "the endpoint did not answer"


@pytest.mark.slow
async def test_calls_and_watches_over_tls(secure: Process, files: Files) -> None:
    async with (
        AsyncClient(secure.endpoint, tls=files.tls) as client,
        client.watch("/tls") as watch,
    ):
        await client.put("/tls", "1")
        assert (await anext(watch)).kv.value == b"1"


def test_the_synchronous_client_over_tls(secure: Process, files: Files) -> None:
    with Client(secure.endpoint, tls=files.tls) as client:
        client.put("/sync", "1")
        assert client.get("/sync").value == b"1"


@pytest.mark.interop
def test_etcdctl_over_tls(secure: Process, files: Files) -> None:
    there = f"--endpoints=https://{secure.endpoint}"

    def done(*words: str) -> bytes:
        output = etcdctl([*words, there, *files.flags], {"ETCDCTL_API": "3"})
        assert output.status == 0, output.stderr
        return output.stdout

    assert done("put", "/etcdctl", "1") == b"OK\n"
    assert done("get", "/etcdctl") == b"/etcdctl\n1\n"
    assert done("endpoint", "status", "--cluster").startswith(
        f"https://{secure.endpoint},".encode()
    )


async def test_tls_errors_name_the_cause(secure: Process, files: Files) -> None:
    plain = AsyncClient(f"http://{secure.endpoint}", dial_timeout_s=10)
    untrusting = AsyncClient(f"https://{secure.endpoint}", dial_timeout_s=10)
    nameless = AsyncClient(
        f"https://{secure.endpoint}", dial_timeout_s=10, tls=Tls(ca_file=str(files.ca))
    )
    async with plain, untrusting, nameless:
        with pytest.raises(EndpointsUnavailable):
            await plain.put("/tls", "1")
        with pytest.raises(EndpointsUnavailable, match="CERTIFICATE_VERIFY_FAILED"):
            await untrusting.put("/tls", "1")
        with pytest.raises(EndpointsUnavailable, match=refusal_of(secure)):
            await nameless.put("/tls", "1")


async def test_errors_name_the_file_or_host(secure: Process, files: Files, tmp_path: Path) -> None:
    foreign = Authority(tmp_path, "foreign")
    _, key = foreign.sign("other")
    for change, message in (
        ({"ca_file": str(foreign.file)}, "checked against .*foreign.pem"),
        ({"ca_file": str(key)}, "other.key has no certificates"),
        ({"key_file": str(key)}, "other.key is not the key of the certificate in .*client.pem"),
        ({"server_name": "wrong.test"}, "not valid for the host name 'wrong.test'"),
    ):
        tls = attrs.evolve(files.tls, **change)
        async with AsyncClient(secure.endpoint, dial_timeout_s=10, tls=tls) as client:
            with pytest.raises(EndpointsUnavailable, match=message) as raised:
                await client.put("/tls", "1")
        problem = TlsProblem.HOST_NAME if "server_name" in change else TlsProblem.CERTIFICATE
        assert raised.value.tls_problems == {problem}


@pytest.mark.parametrize("has_tls", [False, True])
async def test_no_certificate_is_blamed_for_a_balancer_without_members(
    files: Files, has_tls: bool
) -> None:
    async def close(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            await reader.read(10_000)

    async with await asyncio.start_server(close, "127.0.0.1", 0) as balancer:
        endpoint = f"127.0.0.1:{balancer.sockets[0].getsockname()[1]}"
        tls = files.tls if has_tls else None
        async with AsyncClient(endpoint, dial_timeout_s=60, timeout_s=60, tls=tls) as client:
            with pytest.raises(EndpointsUnavailable) as raised:
                await client.put("/tls", "1")
    assert list(raised.value.failures.values()) == [CLOSED.text]
    assert not raised.value.tls_problems


def test_kvctl_over_tls(secure: Process, files: Files) -> None:
    there = f"--endpoints=https://{secure.endpoint}"
    assert kvctl(("put", "/tls", "2", there, *files.flags), {}).stdout == b"OK\n"
    refused = kvctl(("get", "/tls", there), {})
    assert b"CERTIFICATE_VERIFY_FAILED" in refused.stderr
    assert b"set --cacert" in refused.stderr
    assert len(refused.stderr.splitlines()) == 1


def test_kvctl_prints_a_tls_refusal_in_one_line(secure: Process, files: Files) -> None:
    words = ("get", "/tls", f"--endpoints=https://{secure.endpoint}", f"--cacert={files.ca}")
    done = subprocess.run(
        [sys.executable, "-m", "kvstore.cli.kvctl", *words],
        capture_output=True,
        timeout=60,
        check=False,
    )
    assert refusal_of(secure) in done.stderr.decode()
    assert len(done.stderr.splitlines()) == 1, "gRPC's own lines are not shown"


def test_skip_verify_accepts_an_untrusted_certificate(secure: Process, files: Files) -> None:
    own = [f"--cert={files.cert}", f"--key={files.key}", "--insecure-skip-tls-verify"]
    there = f"--endpoints=https://{secure.endpoint}"
    assert kvctl(("put", "/unverified", "3", there, *own), {}).stdout == b"OK\n"
    (port,) = free_ports(1)
    nobody = kvctl(("get", "/tls", f"--endpoints=https://127.0.0.1:{port}", *own), {})
    assert b"it shows no certificate" in nobody.stderr
    assert b"check that a server runs there" in nobody.stderr
    assert len(nobody.stderr.splitlines()) == 1


def test_skip_verify_tries_tls_for_an_endpoint_without_a_scheme(authority: Authority) -> None:
    """A port may accept clear text too, so only the first byte shows what the password gets."""
    cert, key = authority.sign("server")
    context = server_context(TlsFiles(cert=cert, key=key))
    first_bytes = set()

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            first_bytes.add(self.request.recv(1, socket.MSG_PEEK))
            with contextlib.suppress(OSError):
                context.wrap_socket(self.request, server_side=True).close()

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        try:
            there = f"--endpoints=127.0.0.1:{server.server_address[1]}"
            kvctl(("put", "/a", "1", "--user=a:b", "--insecure-skip-tls-verify", there), {})
        finally:
            server.shutdown()
    assert b"\x16" in first_bytes, "a TLS handshake"
    assert b"P" not in first_bytes, "HTTP/2's preface in clear text"


def test_fetching_a_certificate_leaves_no_connection_open(authority: Authority) -> None:
    """This server never confirms the end of TLS, as if it were distant."""
    cert, key = authority.sign("server")
    context = server_context(TlsFiles(cert=cert, key=key))
    with socket.create_server(("127.0.0.1", 0)) as listener, contextlib.ExitStack() as accepted:
        listener.settimeout(30)

        def accept() -> ssl.SSLSocket:
            connection = context.wrap_socket(listener.accept()[0], server_side=True)
            return accepted.enter_context(connection)

        with ThreadPoolExecutor(2) as threads:
            connections = [threads.submit(accept) for _ in range(2)]
            port = listener.getsockname()[1]
            asyncio.run(fetch_certificate("127.0.0.1", ["127.0.0.1"], port, None, None))
        for connection in connections:
            connection.result().settimeout(5)
            with contextlib.suppress(ConnectionResetError):
                while socket.socket.recv(connection.result(), 4096):  # times out if it is open
                    pass


async def test_a_certificate_is_fetched_from_a_server_that_closes_at_once(
    authority: Authority,
) -> None:
    """With TLS 1.2, the server's close arrives together with the end of the handshake."""
    cert, key = authority.sign("server")
    context = server_context(TlsFiles(cert=cert, key=key))
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    server = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", ssl=context)
    async with server:
        port = server.sockets[0].getsockname()[1]
        pem, _ = await fetch_certificate("127.0.0.1", ["127.0.0.1"], port, None, None)
    assert pem.startswith(b"-----BEGIN CERTIFICATE-----")


def test_skip_verify_uses_clear_text_only_with_http(server: Process) -> None:
    words = ("put", "/a", "1", "--insecure-skip-tls-verify")
    for scheme in ("", "https://"):
        refused = kvctl((*words, f"--endpoints={scheme}{server.endpoint}"), {})
        assert refused.status == 1 and b"write http://" in refused.stderr
    assert kvctl((*words, f"--endpoints=http://{server.endpoint}"), {}).stdout == b"OK\n"


async def test_skip_verify_refuses_an_expired_certificate(authority: Authority) -> None:
    cert, key = authority.sign("expired", expired=True)
    context = server_context(TlsFiles(cert=cert, key=key))
    server = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", ssl=context)
    port = server.sockets[0].getsockname()[1]
    unverified = AsyncClient(f"https://127.0.0.1:{port}", tls=Tls(skip_verify=True))
    async with server, unverified:
        with pytest.raises(EndpointsUnavailable, match=r"even unverified: certificate has expired"):
            await unverified.put("/tls", "1")
