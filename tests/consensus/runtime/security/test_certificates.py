"""Replacing certificates while a member runs."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import ssl
from pathlib import Path

import httpx
import pytest

from consensus.errors import ConfigError
from consensus.runtime.security import tls
from consensus.runtime.security.assessment import Assessment
from consensus.runtime.security.certificates import Certificates
from consensus.runtime.security.renewal import RenewingContext
from consensus.runtime.security.tls import TlsFiles, client_context, server_context
from kvstore.client import AsyncClient, EndpointsUnavailable, Tls
from tests.certificates import DAY, Authority, handshake
from tests.interop import free_ports
from tests.kvstore.rpc.member import running_member
from tests.logs import capture_logs

PATIENCE_S = 30.0


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path / "authority")


def serial_shown(server: ssl.SSLContext | None, client: ssl.SSLContext | None) -> str:
    """Return the serial number of the client's certificate in a handshake."""
    assert server is not None and client is not None
    certificate = handshake(server, client).getpeercert()
    assert certificate is not None
    return str(certificate["serialNumber"])


def test_a_new_certificate_is_used_once_its_key_exists(authority: Authority) -> None:
    cert, key = authority.sign("peer")
    there = TlsFiles(cert=cert, key=key, trusted_ca=authority.file)
    ours = Certificates(peers=there)
    assert ours.clients is None
    listener, dialler = server_context(there), client_context(there)

    def shown() -> set[str]:
        return {serial_shown(listener, ours.peers_out), server_serial(ours.peers_in, dialler)}

    before = shown()
    assert len(before) == 1
    ours.reload()
    assert shown() == before
    old_key = key.read_bytes()
    authority.sign("peer")
    new_key = key.read_bytes()
    key.unlink()
    with capture_logs() as logs:
        ours.reload()
        key.write_bytes(old_key)
        ours.reload()
        ours.reload()
        assert shown() == before
        key.write_bytes(new_key + b"\n")
        ours.reload()
    after = shown()
    assert len(after) == 1
    assert after != before
    # Each direction logs each of the two failures once.
    events = 4 * ["a new certificate cannot be used"] + 2 * ["loaded a new certificate"]
    assert [line["event"] for line in logs] == events
    assert "cannot read" in logs[0]["reason"]
    assert "is not the key of the certificate" in logs[2]["reason"]


def test_loading_is_tried_again_after_a_failure(
    authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    """For example if its permissions were wrong at first."""
    cert, key = authority.sign("peer")
    ours = Certificates(
        peers=TlsFiles(), clients=TlsFiles(cert=cert, key=key, trusted_ca=authority.file)
    )
    authority.sign("peer")

    def refuse(*_: object) -> None:
        raise ConfigError("permission denied")

    with capture_logs() as logs:
        with monkeypatch.context() as patch:
            patch.setattr(tls, "_load_pair", refuse)
            ours.reload()
            ours.reload()
        ours.reload()
        ours.reload()
    events = ["a new certificate cannot be used", "loaded a new certificate"]
    assert [line["event"] for line in logs] == events


def server_serial(server: ssl.SSLContext | None, client: ssl.SSLContext) -> str:
    """Return the serial number of the server's certificate in a handshake."""
    assert server is not None
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    serving = server.wrap_bio(to_server, to_client, server_side=True)
    dialling = client.wrap_bio(to_client, to_server, server_hostname="127.0.0.1")
    for end in (dialling, serving, dialling):
        with contextlib.suppress(ssl.SSLWantReadError):
            end.do_handshake()
    certificate = dialling.getpeercert()
    assert certificate is not None
    return str(certificate["serialNumber"])


def client_of(authority: Authority) -> ssl.SSLContext:
    cert, key = authority.sign("client")
    return client_context(TlsFiles(cert=cert, key=key, verify_server=False))


@pytest.mark.parametrize("content", [None, b"", b"-----BEGIN CERTIFICATE-----"])
def test_an_unusable_ca_file_adds_no_trust(tmp_path, authority, monkeypatch, content):
    system = Authority(tmp_path / "system", "system")
    monkeypatch.setenv("SSL_CERT_FILE", str(system.file))
    cert, key = authority.sign("peer")
    ours = Certificates(peers=TlsFiles(cert=cert, key=key, trusted_ca=authority.file))
    good = authority.file.read_bytes()
    authority.file.unlink()
    if content is not None:
        authority.file.write_bytes(content)
    assert handshake(ours.peers_in, ours.peers_out).getpeercert()
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(ours.peers_in, client_of(system))
    assert [each.code for each in ours.problems()] == ["certificate-unusable"]
    authority.file.write_bytes(good)
    ours.reload()
    assert not ours.problems()


def test_a_relative_path_keeps_its_meaning(tmp_path, authority, monkeypatch):
    other = Authority(tmp_path / "other")
    monkeypatch.chdir(authority.file.parent)
    client = RenewingContext.of(TlsFiles(trusted_ca=Path(authority.file.name)), client_context)
    monkeypatch.chdir(other.file.parent)
    cert, key = other.sign("server")
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(server_context(TlsFiles(cert=cert, key=key)), client)


def test_a_ca_file_expires_with_its_last_certificate(tmp_path, authority):
    cert, key = authority.sign("peer")
    trusted, _ = authority.sign("trusted", expired=True)
    ours = Certificates(peers=TlsFiles(cert=cert, key=key, trusted_ca=trusted))
    (problem,) = ours.problems()
    assert (problem.code, problem.subjects) == ("certificate-expired", ("--trusted-ca-file",))
    trusted.write_bytes(trusted.read_bytes() + authority.file.read_bytes())
    ours.reload()
    assert not ours.problems()


def test_a_certificate_that_nobody_verifies_may_expire(authority):
    cert, key = authority.sign("peer", expired=True)
    assert not Certificates(peers=TlsFiles(cert=cert, key=key), unverified=[cert]).problems()


@pytest.fixture
async def kvstore(tmp_path, authority):
    """The address of a member that requires certificates, and a client of its metrics port."""
    cert, key = authority.sign("server")
    metrics = f"http://127.0.0.1:{free_ports(1)[0]}"
    flags = [f"--cert-file={cert}", f"--key-file={key}", f"--trusted-ca-file={authority.file}"]
    flags += [f"--listen-metrics-urls={metrics}"]
    async with (
        running_member(tmp_path, *flags, scheme="https") as (_, address),
        httpx.AsyncClient(base_url=metrics, timeout=PATIENCE_S, trust_env=False) as http,
    ):
        yield address, http


def kvstore_client(address: str, tls: Tls) -> AsyncClient:
    return AsyncClient(address, tls=tls, timeout_s=PATIENCE_S, dial_timeout_s=PATIENCE_S)


async def test_kvstore_reports_an_expiry_until_the_renewal(kvstore, authority, monkeypatch):
    address, http = kvstore
    files = Tls(authority.file, *authority.sign("client"))

    async def read_on_new_connection():
        async with kvstore_client(address, files) as new:
            return (await new.get("key")).value

    async with kvstore_client(address, files) as connected:
        await connected.put("key", "value")
        authority.sign("server", left=DAY / 24)
        assert await read_on_new_connection() == b"value"
        metrics = (await http.get("/metrics")).text
        assert 'raftyard_certificate_problems{code="certificate-expiring"} 1.0' in metrics
        assert 'raftyard_certificate_expiry_timestamp_seconds{flag="--cert-file"}' in metrics
        assert (await http.get("/health")).is_success

        monkeypatch.setattr(Assessment, "renewal_error", lambda *_: "")  # as if it expired in use
        authority.sign("server", expired=True)
        verifying = client_context(TlsFiles(trusted_ca=authority.file))
        with pytest.raises(ssl.SSLCertVerificationError, match="expired"):
            await asyncio.open_connection(*address.split(":"), ssl=verifying)
        assert "--cert-file expired" in (await connected.status()).errors[0]
        assert "--cert-file expired" in (await http.get("/health")).json()["reason"]
        for path in ("/livez", "/readyz", "/health?exclude=CERTIFICATE"):
            assert (await http.get(path)).is_success

        authority.sign("server")
        assert await read_on_new_connection() == b"value"
        assert (await http.get("/health")).is_success


async def test_the_client_of_kvstore_uses_the_newest_usable_files(kvstore, tmp_path, authority):
    address, _ = kvstore
    trusted = tmp_path / "trusted.pem"
    trusted.touch()
    cert, key = authority.sign("client", expired=True)
    async with kvstore_client(address, Tls(trusted, cert, key)) as client:
        with pytest.raises(EndpointsUnavailable, match="has no certificates"):
            await client.get("key")
        trusted.write_bytes(authority.file.read_bytes())
        authority.sign("client")
        await client.put("key", "value")
        expire = functools.partial(authority.sign, "client", expired=True)
        for damage in (expire, lambda: trusted.write_text(""), key.unlink):
            damage()
            await client.close()  # the next call connects again
            assert (await client.get("key")).value == b"value"
