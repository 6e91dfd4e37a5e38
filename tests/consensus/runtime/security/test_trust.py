"""A secret or a CA is the only trust, also after truststore has replaced ``ssl.SSLContext``."""

import ssl
import subprocess
import sys
from types import SimpleNamespace

import pytest
import truststore

from consensus.runtime.security.credentials import (
    context_of_client,
    context_of_client_port,
    create_credential,
)
from consensus.runtime.security.rights import Right, right_of
from consensus.runtime.security.secret import secret_contexts
from consensus.runtime.security.tls import TlsFiles, client_context, server_context
from consensus.runtime.security.trust import without_added_trust
from consensus.syncobj.net.credentials import Credentials
from consensus.syncobj.net.password import password_contexts
from tests.certificates import Authority, handshake

SECRET = "4b1d0c6e9a7f4e3d8c2b5a6f7e8d9c0b"


@pytest.fixture
def system(tmp_path, monkeypatch):
    """An authority of the system's store, while truststore is active."""
    authority = Authority(tmp_path / "system", "system")
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.file))
    truststore.inject_into_ssl()
    yield authority
    truststore.extract_from_ssl()


def stranger(system, client):
    """Return files that the system trusts, with the server name for which ``client`` asks."""
    cert, key = system.sign("stranger")
    name = getattr(client, "server_name", "")
    return TlsFiles(cert=cert, key=key, verify_server=False, server_name=name)


def right(session):
    return right_of(SimpleNamespace(get_extra_info=lambda _: session))


def of_secret(_):
    return secret_contexts(SECRET)[:2]


def of_credential(_):
    return context_of_client_port(SECRET), context_of_client(create_credential(SECRET, "queries"))


def of_password(_):
    return password_contexts(b"password")[:2]


def of_files(authority):
    cert, key = authority.sign("member")
    files = TlsFiles(cert=cert, key=key, trusted_ca=authority.file)
    return server_context(files), client_context(files)


def of_the_program(authority):
    contexts = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for context in contexts:
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(authority.file)
        context.load_cert_chain(*authority.sign("member"))
    credentials = Credentials.of(None, *contexts, listens=True)
    return credentials.server, credentials.client


@pytest.mark.parametrize(
    "create", [of_secret, of_credential, of_password, of_files, of_the_program]
)
def test_neither_side_trusts_the_system(system, tmp_path, create):
    server, client = create(Authority(tmp_path))
    expected = Right.QUERY if create is of_credential else Right.ADMIN
    assert right(handshake(server, client)) is expected
    assert isinstance(server, ssl.SSLContext) and isinstance(client, ssl.SSLContext)
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(server, client_context(stranger(system, client)))
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(server_context(stranger(system, client)), client)


def test_a_directory_of_authorities_excludes_the_system(system, tmp_path):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(capath=tmp_path)
    server = server_context(stranger(system, context))
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(server, without_added_trust(context))
    context.load_default_certs()
    assert handshake(server, without_added_trust(context)).version()


def test_without_a_ca_the_system_is_trusted(system):
    cert, key = system.sign("member")
    files = TlsFiles(cert=cert, key=key, require_client_cert=True)
    assert handshake(server_context(files), client_context(files)).getpeercert()


def test_an_authority_that_was_added_to_a_secret_gives_no_right(system):
    server, client, _ = secret_contexts(SECRET)
    server.load_default_certs()
    other = client_context(stranger(system, client))
    with pytest.raises(ssl.SSLCertVerificationError, match="neither the secret"):
        handshake(server, other)
    server.sslobject_class = ssl.SSLObject
    assert right(handshake(server, other)) is Right.NONE


PROGRAM = f"""
import truststore
truststore.inject_into_ssl()
import pytest
from consensus import PermissionDenied, Replica, SyncClient, create_credential, proxy
from consensus.launcher.ports import free_addresses
from statemachines import Counter

*peers, address = free_addresses(3)
members = dict(zip("ab", peers))
first = Replica("a", members, secret={SECRET!r}, client_address=address)
second = Replica("b", members, secret={SECRET!r})
counter = first.replicate(Counter())
second.replicate(Counter())
with first, second, SyncClient(address, secret=create_credential({SECRET!r}, "queries")) as client:
    counter.add(5)
    assert client.report(60).reporter == "a"
    with pytest.raises(PermissionDenied):
        proxy(client, Counter).add(1)
    print(proxy(client, Counter).read())
"""


@pytest.mark.slow
def test_a_group_works_if_the_class_was_replaced_before_the_import(tmp_path):
    command = [sys.executable, "-c", PROGRAM]
    result = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, timeout=290, check=False
    )
    assert result.stdout == "5\n", result.stderr
