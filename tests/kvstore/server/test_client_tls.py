"""TLS settings of the client port: restrictions, self-signed certificates, shared ports."""

from __future__ import annotations

import asyncio
import socket
import ssl
from pathlib import Path

import httpx
import pytest
from cryptography import x509

from consensus.runtime.security.tls import TlsFiles, client_context
from kvstore.client import AsyncClient, Tls
from kvstore.server.tls.names import is_valid_for
from kvstore.server.tls.own import certificate_problem, ensure_self_signed
from tests.certificates import Authority
from tests.interop import free_ports
from tests.kvstore.rpc.member import running_member


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


def server_flags(authority: Authority) -> list[str]:
    cert, key = authority.sign("server")
    return [f"--cert-file={cert}", f"--key-file={key}", f"--trusted-ca-file={authority.file}"]


class Visitor:
    """A client that resumes its TLS session if the server allows that."""

    def __init__(
        self, authority: Authority, cert: Path | None = None, key: Path | None = None
    ) -> None:
        self.context = client_context(TlsFiles(cert=cert, key=key, trusted_ca=authority.file))
        self._session: ssl.SSLSession | None = None

    async def is_served(self, address: str) -> bool:
        return await asyncio.to_thread(self._request, *address.split(":"))

    def _request(self, host: str, port: str) -> bool:
        try:
            with (
                socket.create_connection((host, int(port)), 60) as plain,
                self.context.wrap_socket(plain, server_hostname=host, session=self._session) as tls,
            ):
                tls.sendall(b"GET /version HTTP/1.1\r\nhost: localhost\r\n\r\n")
                response = tls.recv(1024)
                self._session = tls.session
        except ssl.SSLError, ConnectionError:
            return False
        return response.startswith(b"HTTP/1.1 200")


@pytest.mark.parametrize("flag", ["cn=other,ann", "hostname=other, Ann.Example"])
async def test_allowed_names(tmp_path: Path, authority: Authority, flag: str) -> None:
    flags = (*server_flags(authority), f"--client-cert-allowed-{flag}")
    async with running_member(tmp_path, *flags, scheme="https") as (_, address):
        for name, allowed in (("ann", True), ("anna", False)):
            visitor = Visitor(authority, *authority.sign(name, hosts=(f"{name}.example",)))
            assert await visitor.is_served(address) is allowed
        assert not await Visitor(authority).is_served(address)


@pytest.mark.slow
@pytest.mark.parametrize(("version", "der"), [("TLS1.2", True), ("TLS1.3", False)])
async def test_revocation_needs_no_restart(
    tmp_path: Path, authority: Authority, version: str, der: bool
) -> None:
    intermediate = Authority(tmp_path, "intermediate", authority)
    cert, key = intermediate.sign("ann")
    cert.write_bytes(cert.read_bytes() + intermediate.file.read_bytes())
    ann, bob = Visitor(authority, cert, key), Visitor(authority, *authority.sign("bob"))
    crl = authority.revoke(der=der)
    flags = (*server_flags(authority), f"--client-crl-file={crl}", f"--tls-max-version={version}")
    async with running_member(tmp_path, *flags, scheme="https") as (_, address):
        for revoked in ((), (cert,), (), (intermediate.file,)):
            authority.revoke(*revoked, der=der)
            assert await ann.is_served(address) == (not revoked)
            assert await bob.is_served(address)
        crl.write_text("damaged")
        assert not await bob.is_served(address)


async def test_automatic_tls_on_a_shared_port_and_a_unix_socket(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (port,) = free_ports(1)
    urls = [f"{scheme}://127.0.0.1:{port}" for scheme in ("http", "https")]
    cert = tmp_path / "data/fixtures/client/cert.pem"
    listen = f"--listen-client-urls={','.join(urls)},unixs://member.sock"
    async with running_member(tmp_path, "--auto-tls", listen):
        for url in urls:
            async with AsyncClient(url, tls=Tls(str(cert)), timeout_s=60) as client:
                await client.put("a", url)
        trusting = client_context(TlsFiles(trusted_ca=cert))
        async with httpx.AsyncClient(
            transport=httpx.AsyncHTTPTransport(trusting, uds="member.sock")
        ) as http:
            assert (await http.get("https://localhost/version")).status_code == 200
    assert cert.with_name("key.pem").stat().st_mode & 0o777 == 0o600


def test_a_self_signed_certificate_is_replaced_only_if_invalid(authority: Authority) -> None:
    cert, key = authority.sign("old", expired=True)
    assert "is valid only from" in certificate_problem(cert, [])
    seen = [cert.read_bytes()]
    for host in ("localhost", "localhost", "::1"):
        ensure_self_signed(cert, key, [host], 3)
        seen.append(cert.read_bytes())
    assert seen[0] != seen[1] == seen[2] != seen[3]
    last = x509.load_pem_x509_certificate(seen[3])
    assert (last.not_valid_after_utc - last.not_valid_before_utc).days == 3 * 365


def test_wildcards_and_addresses(authority: Authority) -> None:
    cert, _ = authority.sign("name", hosts=("*.example.org", "::1"))
    certificate = x509.load_pem_x509_certificate(cert.read_bytes())
    hosts = ("A.example.org.", "[0::1]", "example.org", "a.b.example.org", "name", "::2")
    assert [host for host in hosts if is_valid_for(certificate, host)] == list(hosts[:2])
