"""Anonymous clients try each combination of a secret, a server certificate and a CA for clients.

The members listen on all addresses, so ``test_open_ports.py`` runs these tests in a network
namespace that has only the loopback device.
"""

import asyncio
import contextlib
import itertools
import json
import re
import socket
import ssl
import subprocess
import sys
from types import SimpleNamespace

import httpx
import pytest

from consensus import Replica, SyncClient, proxy
from consensus.launcher.ports import free_ports
from consensus.runtime.security.credentials import context_of_client
from consensus.transport.handshake import describe_group
from statemachines import Counter
from tests.certificates import Authority
from tests.docs.manual import ROOT
from tests.drills.shop import SECRET, WAIT_S
from tests.drills.shop import drill as drill
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.timeout(300)

TABLE = {
    tuple(each == "yes" for each in row[:3]): tuple("anyone" in each for each in row[3:])
    for row in re.findall(
        r"(?m)^\| (yes|no) \| (yes|no) \| (yes|no) \| (.*) \| (.*) \|$",
        (ROOT / "docs/library/SECRETS.md").read_text(),
    )
}
"""Whether the client port and the peer port admit anyone, by secret, certificate and CA."""


@pytest.fixture(scope="module", autouse=True)
def isolation():
    devices = subprocess.check_output(["ip", "-json", "link", "show", "up"])
    if [each["ifname"] for each in json.loads(devices) if each] != ["lo"]:
        pytest.exit("these tests need their own network namespace: run test_open_ports.py", 1)


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    authority = Authority(tmp_path_factory.mktemp("certificates"))
    cert, key = authority.sign("member")
    return SimpleNamespace(ca=authority.file, cert=cert, key=key, client=authority.sign("client"))


def server_context(files, has_ca):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(files.cert, files.key)
    if has_ca:
        tls.load_verify_locations(files.ca)
        tls.verify_mode = ssl.CERT_REQUIRED
    return tls


def trusting_context():
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    return tls


def downloads_backup(port):
    """Return whether a client without any credential gets a backup, with or without TLS."""
    with httpx.Client(verify=False, trust_env=False, timeout=WAIT_S) as http:
        for scheme in "http", "https":
            with contextlib.suppress(httpx.TransportError):
                url = f"{scheme}://127.0.0.1:{port}/backup"
                return http.post(url, json={"timeout_s": WAIT_S}).raise_for_status().is_success
    return False


def is_greeted_as_peer(port):
    for tls in None, trusting_context():
        with contextlib.suppress(OSError):
            return bool(asyncio.run(describe_group(f"127.0.0.1:{port}", "shop", WAIT_S, tls)))
    return False


class Member:
    """One member with all three ports on ``host``. ``log`` returns its log."""

    def __init__(self, directory, files, caplog, host="0.0.0.0"):
        self.peer, self.client, self.metrics = free_ports(3)
        self._directory, self._files, self._caplog, self._host = directory, files, caplog, host

    @contextlib.contextmanager
    def replica(self, secret, certificate, ca, is_intended=False, tls=None):
        replica = Replica(
            "a",
            {"a": f"127.0.0.1:{self.peer}"},
            self._directory / "a",
            cluster="shop",
            listen=f"{self._host}:{self.peer}",
            client_address=f"{self._host}:{self.client}",
            metrics_address=f"{self._host}:{self.metrics}",
            secret=SECRET if secret else None,
            client_tls=tls or (server_context(self._files, ca) if certificate else None),
            **{"expect_anonymous_clients": True} if is_intended else {},
        )
        replica.replicate(Counter())
        self.log = lambda: self._caplog.text
        with replica:
            wait_until_sync(lambda: self.passes("readyz"), WAIT_S)
            yield

    def command(self, secret, certificate, ca, is_intended=False):
        (self._directory / "secret").write_text(SECRET)
        return [
            *(f"{sys.prefix}/bin/raftyard", "serve", "statemachines:Counter", "--name=a"),
            f"--data-dir={self._directory / 'a'}",
            f"--initial-cluster=a=http://127.0.0.1:{self.peer}",
            "--initial-cluster-token=shop",
            f"--listen-peer-urls=http://{self._host}:{self.peer}",
            f"--listen-client-urls=http{'s' * certificate}://{self._host}:{self.client}",
            f"--listen-metrics-urls=http://{self._host}:{self.metrics}",
            *[f"--secret-file={self._directory / 'secret'}"] * secret,
            *[f"--cert-file={self._files.cert}", f"--key-file={self._files.key}"] * certificate,
            *[f"--trusted-ca-file={self._files.ca}"] * ca,
            *["--expect-anonymous-clients"] * is_intended,
        ]

    @contextlib.contextmanager
    def serve(self, *settings, **options):
        path = self._directory / "log"
        self.log = path.read_text

        def is_ready():
            assert process.poll() is None, self.log()
            return self.passes("readyz")

        command = self.command(*settings, **options)
        with path.open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
            try:
                wait_until_sync(is_ready, WAIT_S)
                yield
            finally:
                process.terminate()

    def passes(self, check):
        with contextlib.suppress(httpx.TransportError):
            url = f"http://127.0.0.1:{self.metrics}/{check}"
            return httpx.get(url, verify=False, trust_env=False, timeout=WAIT_S).is_success
        return False

    def warnings(self):
        return re.findall(r".*port is not protected.*", self.log())


@pytest.fixture
def member(tmp_path, files, caplog):
    return Member(tmp_path, files, caplog)


def test_the_manual_has_each_combination():
    possible = [each for each in itertools.product([False, True], repeat=3) if each[1] >= each[2]]
    assert list(TABLE) == possible


@pytest.mark.parametrize("settings", TABLE, ids=str)
@pytest.mark.parametrize("host", ["replica", "serve"])
def test_a_port_is_closed_or_reported(host, settings, member):
    has_secret, has_certificate, _ = settings
    with getattr(member, host)(*settings):
        is_open = downloads_backup(member.client), is_greeted_as_peer(member.peer)
        assert is_open == TABLE[settings]
        assert member.passes("health")
        assert member.passes("health/strict") == (not has_secret or not any(is_open))
        for port, is_port_open in zip(["client", "peer"], is_open, strict=True):
            warnings = [each for each in member.warnings() if f"{port} port" in each]
            assert len(warnings) == is_port_open
            if warnings:  # a secret would not close a client port that has a certificate
                needs_ca = port == "client" and has_certificate
                assert ("--trusted-ca-file" in warnings[0]) == needs_ca
                assert ("Set secret" in warnings[0]) != needs_ca


@pytest.mark.parametrize("secret", [False, True])
def test_a_ca_without_a_certificate_is_rejected(secret, member):
    done = subprocess.run(member.command(secret, False, True), capture_output=True, timeout=WAIT_S)
    assert done.returncode == 1 and b"must be https://" in done.stderr


def test_a_context_that_does_not_insist_on_a_certificate_is_reported(member, files):
    tls = server_context(files, has_ca=True)
    tls.verify_mode = ssl.CERT_OPTIONAL
    with member.replica(True, True, True, tls=tls):
        assert downloads_backup(member.client) and not member.passes("health/strict")
        assert len(member.warnings()) == 1


def test_on_loopback_only_the_log_has_the_warning(tmp_path, files, caplog):
    member = Member(tmp_path, files, caplog, "localhost")
    with member.replica(True, True, False):
        assert member.passes("health/strict") and len(member.warnings()) == 1


@pytest.mark.parametrize(
    ("host", "settings"), [("serve", (True, True, False)), *(("replica", each) for each in TABLE)]
)
def test_a_declaration_silences_the_warning_and_opens_nothing(host, settings, member):
    with getattr(member, host)(*settings, is_intended=True):
        assert downloads_backup(member.client) == TABLE[settings][0]
        assert member.passes("health/strict")
        assert not any("client port" in each for each in member.warnings())


@pytest.mark.filterwarnings("ignore:ssl.TLSVersion.TLSv1_1")
@pytest.mark.parametrize("has_certificate", [False, True])
def test_the_versions_of_tls_are_those_in_the_security_page(has_certificate, member):
    def accepts(version):
        tls = trusting_context() if has_certificate else context_of_client(SECRET)
        tls.set_ciphers("ALL:@SECLEVEL=0")
        tls.minimum_version = tls.maximum_version = ssl.TLSVersion[f"TLSv{version}"]
        name = getattr(tls, "server_name", None)
        with contextlib.suppress(OSError), socket.create_connection(address, WAIT_S) as connection:
            tls.wrap_socket(connection, server_hostname=name).close()
            return True

    address = "127.0.0.1", member.client
    with member.serve(True, has_certificate, False):
        accepted = [*filter(accepts, ["1_1", "1_2", "1_3"])]
    assert accepted == (["1_2", "1_3"] if has_certificate else ["1_3"])


def test_requiring_client_certificates_closes_the_port(member, files):
    endpoints, (cert, key) = [f"127.0.0.1:{member.client}"], files.client
    with member.serve(True, True, False), SyncClient(endpoints, cacert=files.ca) as client:
        proxy(client, Counter, timeout_s=WAIT_S).add(5)
        (problem,) = client.report().problems
        assert problem.code == "port-unprotected" and problem.is_warning
        assert problem.remedy.startswith("Require client certificates (--trusted-ca-file")
    with (
        member.serve(True, True, True),
        SyncClient(endpoints, cacert=files.ca, cert=cert, key=key) as client,
    ):
        assert not downloads_backup(member.client) and member.passes("health/strict")
        assert proxy(client, Counter, timeout_s=WAIT_S).add(1) == 6


def test_removing_the_certificate_closes_the_port(drill, files):
    drill.found(drill.release())
    port = drill.group.client_address("a").rpartition(":")[2]
    tls = server_context(files, has_ca=False)
    drill.group.restart("a", client_address=f"0.0.0.0:{port}", client_tls=tls)
    drill.advice("port-unprotected", "remove the server certificate")
    assert downloads_backup(port)
    drill.until(lambda: "client port is not protected" in drill.invoke("status", at="b").output)
    drill.group.restart("a", client_tls=None)
    assert not downloads_backup(port)
    drill.ends_well()
