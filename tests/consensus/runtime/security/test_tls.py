"""TLS contexts: valid and invalid files, and which peers are accepted."""

from __future__ import annotations

import ssl
from pathlib import Path

import pytest

from consensus.errors import ConfigError
from consensus.runtime.security.tls import TlsFiles, client_context, server_context
from tests.certificates import Authority, handshake


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


def files_of(
    authority: Authority, name: str, *, expired: bool = False, trusts: Authority | None = None
) -> TlsFiles:
    cert, key = authority.sign(name, expired=expired)
    return TlsFiles(cert=cert, key=key, trusted_ca=(trusts or authority).file)


def test_both_sides_verify_certificates(authority: Authority) -> None:
    ann, bob = files_of(authority, "ann"), files_of(authority, "bob")
    end = handshake(server_context(ann, ["h2", "http/1.1"]), client_context(bob, ["h2"]))
    assert end.selected_alpn_protocol() == "h2"
    certificate = end.getpeercert()
    assert certificate is not None and (("commonName", "bob"),) in certificate["subject"]


def test_clients_without_a_trusted_certificate_are_refused(
    tmp_path: Path, authority: Authority
) -> None:
    server = server_context(files_of(authority, "ann"))
    nameless = client_context(TlsFiles(trusted_ca=authority.file))
    with pytest.raises(ssl.SSLError, match="PEER_DID_NOT_RETURN_A_CERTIFICATE"):
        handshake(server, nameless)
    foreign = files_of(Authority(tmp_path / "foreign"), "eve", trusts=authority)
    with pytest.raises(ssl.SSLError, match="CERTIFICATE_VERIFY_FAILED"):
        handshake(server, client_context(foreign))
    expired = files_of(authority, "old", expired=True)
    with pytest.raises(ssl.SSLError, match="certificate has expired"):
        handshake(server, client_context(expired))


def test_a_server_needs_a_trusted_certificate_for_its_host(
    tmp_path: Path, authority: Authority
) -> None:
    client = client_context(TlsFiles(trusted_ca=authority.file))
    foreign = Authority(tmp_path / "foreign").sign("eve")
    with pytest.raises(ssl.SSLError, match="CERTIFICATE_VERIFY_FAILED"):
        handshake(server_context(TlsFiles(cert=foreign[0], key=foreign[1])), client)
    cert, key = authority.sign("ann", hosts=("ann.example",))
    server = server_context(TlsFiles(cert=cert, key=key))
    assert handshake(server, client, "ann.example")
    with pytest.raises(ssl.SSLError, match="IP address mismatch"):
        handshake(server, client, "127.0.0.1")


def test_without_a_trusted_ca_a_server_asks_for_no_certificate(authority: Authority) -> None:
    cert, key = authority.sign("ann")
    server = server_context(TlsFiles(cert=cert, key=key))
    assert handshake(server, client_context(TlsFiles(trusted_ca=authority.file)))
    asks = TlsFiles(cert=cert, key=key, require_client_cert=True)
    with pytest.raises(ssl.SSLError, match="PEER_DID_NOT_RETURN_A_CERTIFICATE"):
        handshake(server_context(asks), client_context(TlsFiles(trusted_ca=authority.file)))


def test_errors_name_the_flag_of_the_file(tmp_path: Path, authority: Authority) -> None:
    cert, key = authority.sign("ann")
    other_cert, other_key = authority.sign("bob")
    _, locked = authority.sign("cas", password=b"secret")
    text = tmp_path / "text.pem"
    text.write_text("not a certificate")
    missing = tmp_path / "missing.pem"
    wrong = {
        "--cert-file and --key-file are needed for https://": TlsFiles(trusted_ca=authority.file),
        "--cert-file is given without --key-file": TlsFiles(cert=cert),
        "--cert-file: cannot read .*missing.pem: No such file": TlsFiles(cert=missing, key=key),
        "--key-file: cannot read .*missing.pem: No such file": TlsFiles(cert=cert, key=missing),
        "--cert-file: cannot read .*: Is a directory": TlsFiles(cert=tmp_path, key=key),
        "--key-file: .*bob.key is not the key of the certificate in .*ann.pem": TlsFiles(
            cert=cert, key=other_key
        ),
        "--key-file: .*cas.key is encrypted": TlsFiles(cert=other_cert, key=locked),
        "--key-file: .*ann.pem has no valid private key": TlsFiles(cert=cert, key=cert),
        "--cert-file: .*text.pem has no valid certificate in PEM format": TlsFiles(
            cert=text, key=key
        ),
        "--trusted-ca-file: .*text.pem has no certificates": TlsFiles(
            cert=cert, key=key, trusted_ca=text
        ),
        "--trusted-ca-file: cannot read .*missing.pem: No such file": TlsFiles(
            cert=cert, key=key, trusted_ca=missing
        ),
    }
    for message, files in wrong.items():
        with pytest.raises(ConfigError, match=message):
            server_context(files)
