"""A member logs who has tried what on its client port, in a bounded number of lines."""

import contextlib
import http.client
import logging
import re
import socket
import ssl
import sys

import pytest

from consensus import PermissionDenied, Replica, SyncClient, create_credential, proxy
from consensus.hosting.ports import audit
from consensus.launcher.ports import free_addresses
from consensus.runtime.net.addresses import split_address
from consensus.runtime.security.credentials import context_of_client
from statemachines import Map
from tests.certificates import Authority
from tests.consensus.hosting.ports.protections import SECRET, protection
from tests.waiting import wait_until, wait_until_sync

PRIVATE = "private-text"
WAIT_S = 60


@pytest.fixture
def records(caplog):
    """Returns the records so far, without the clients' ports."""
    caplog.set_level(logging.INFO, "consensus.administration")
    return lambda: [
        re.sub(r":\d+'", "'", each.getMessage())
        for each in caplog.records
        if each.name == "consensus.administration"
    ]


@contextlib.contextmanager
def member(directory, **options):
    peer, address = free_addresses(2)
    replica = Replica("a", {"a": peer}, directory / "a", client_address=address, **options)
    replica.replicate(Map())
    with replica:
        replica.wait_ready(WAIT_S)
        yield address


def status_of(address, tls, path, source="127.0.0.1", **headers):
    """Return the status of a POST, or None if the member closes the connection."""
    options = {"timeout": WAIT_S, "source_address": (source, 0)}
    if tls is None:
        connection = http.client.HTTPConnection(address, **options)
    else:
        host = getattr(tls, "server_name", "") or "127.0.0.1"
        connection = http.client.HTTPSConnection(host, context=tls, **options)
        connection._create_connection = lambda _, *rest: socket.create_connection(
            split_address(address), *rest
        )
    with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(connection):
        connection.request("POST", path, f'{{"{PRIVATE}": 1}}', headers)
        return connection.getresponse().status
    return None


@pytest.mark.slow
def test_denials_have_the_route_the_peer_and_the_credential(tmp_path, records):
    calls, queries = (create_credential(SECRET, each) for each in ("calls", "queries"))
    with member(tmp_path, secret=SECRET) as address:
        tls = context_of_client(calls)
        assert status_of(address, tls, f"/backup?{PRIVATE}") == 403
        assert status_of(address, tls, f"/{PRIVATE}") == 404
        assert status_of(address, tls, f"/{PRIVATE}", Origin=f"http://{PRIVATE}") == 403
        with SyncClient([address], secret=calls) as client:
            proxy(client, Map, timeout_s=WAIT_S).put(PRIVATE, 1)
            with pytest.raises(PermissionDenied, match="an entry of the framework"):
                client.propose(f"$clock {PRIVATE}".encode(), WAIT_S)
        with SyncClient([address], secret=queries) as client, pytest.raises(PermissionDenied):
            proxy(client, Map, timeout_s=WAIT_S).put(PRIVATE, 2)
    assert records() == [
        f"denied request peer='127.0.0.1' request='{request}' credential='{credential}'"
        for request, credential in [
            ("POST /backup", "calls"),
            ("unknown", "calls"),
            ("propose", "calls"),
            ("propose", "queries"),
        ]
    ]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["secret", "certificate"])
def test_failed_authentication_has_the_peer_and_the_cause(kind, tmp_path, records):
    options, _ = protection(kind, tmp_path)

    def presenting(*certificate):
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        if certificate:
            tls.load_cert_chain(*certificate)
        return tls

    other = "it has another secret or credential, or none"
    attempts = [
        (presenting(), other),
        (context_of_client(PRIVATE * 2), other),
        (context_of_client(create_credential(PRIVATE * 2)), other),
    ]
    if kind == "certificate":
        untrusted = Authority(tmp_path, PRIVATE).sign(f"{PRIVATE} client")
        attempts = [
            (presenting(), "it has no certificate"),
            (
                presenting(*untrusted),
                "its certificate is not accepted: unable to get local issuer certificate",
            ),
        ]
    expected = []
    with member(tmp_path, **options) as address:
        socket.create_connection(split_address(address)).close()  # a balancer's check
        for number, (tls, reason) in enumerate([(None, "it does not use TLS"), *attempts], 2):
            assert status_of(address, tls, f"/{PRIVATE}", f"127.0.0.{number}") is None
            expected.append(f"failed authentication peer='127.0.0.{number}' reason='{reason}'")
            wait_until_sync(lambda: len(records()) == len(expected), WAIT_S)
    assert records() == expected


@pytest.mark.slow
def test_a_thousand_attempts_cause_few_lines_and_hide_no_denial(tmp_path, records, monkeypatch):
    monkeypatch.setattr(audit, "PERIOD_S", 3600)
    with member(tmp_path, secret=SECRET) as address:
        for number in range(1000):
            assert status_of(address, None, "/backup", f"127.0.1.{number % 250 + 1}") is None
        tls = context_of_client(create_credential(SECRET))
        assert {status_of(address, tls, "/backup") for _ in range(3)} == {403}
    *failures, denial, denials_omitted, failures_omitted = records()
    assert len(failures) == audit.RECORDS_MAX and denial.startswith("denied request")
    assert denials_omitted == "omitted records of='denied request' count=2 hosts={'127.0.0.1': 2}"
    assert f"count={1000 - audit.RECORDS_MAX} " in failures_omitted
    assert failures_omitted.count("127.0.1.") == audit.RECORDS_MAX


def test_an_invalid_server_name_is_not_printed(tmp_path, records, monkeypatch):
    class Failing:
        def __del__(self):
            b"\xff".decode()

    printed, sent = [], ssl.MemoryBIO()
    monkeypatch.setattr(sys, "unraisablehook", lambda each: printed.append(each.exc_type))
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), sent, False, PRIVATE)
    with contextlib.suppress(ssl.SSLWantReadError):
        client.do_handshake()
    with (
        member(tmp_path, secret=SECRET) as address,
        socket.create_connection(split_address(address), WAIT_S) as connection,
    ):
        connection.sendall(sent.read().replace(b"-text", b"-t\xc3\xbct"))
        wait_until_sync(records, WAIT_S)
    assert records()[0].startswith("failed authentication") and not printed
    Failing()
    assert printed == [UnicodeDecodeError], "the program's hook still gets other errors"


async def test_a_period_ends_by_itself_and_a_repeating_client_displaces_no_other(
    records, monkeypatch
):
    monkeypatch.setattr(audit, "PERIOD_S", 0.01)
    limited = audit.LimitedRecords("event")
    for period in 1, 2:
        for port in range(1000):
            limited.add(("::ffff:127.0.0.1", port))
        limited.add(("::1", 1))
        await wait_until(lambda count=3 * period: len(records()) == count)
    omitted = "omitted records of='event' count=999 hosts={'127.0.0.1': 999}"
    assert records() == ["event peer='127.0.0.1'", "event peer='[::1]'", omitted] * 2


def test_a_subject_cannot_forge_a_line_or_a_field(tmp_path, records):
    authority = Authority(tmp_path)
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=authority.file)
    server.load_cert_chain(*authority.sign("member"))
    server.verify_mode = ssl.CERT_REQUIRED
    client = ssl.create_default_context(cafile=authority.file)
    client.load_cert_chain(*authority.sign("Zoë\n\x1b[2J' peer=a,O=b\u202e"))
    with member(tmp_path, client_tls=server) as address:
        assert status_of(address, client, "/snapshot") == 200
    assert records() == [
        "administrative request request='POST /snapshot' peer='127.0.0.1' credential='certificate' "
        "subject='commonName=Zoë%0A%1B[2J%27 peer%3Da%2CO%3Db%E2%80%AE'"
    ]
