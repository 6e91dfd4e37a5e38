"""The advice about certificates, followed with processes of ``raftyard serve``."""

import contextlib
import signal

import httpx
import pytest

from consensus import ConsensusError, SyncClient, proxy
from consensus.launcher.ports import free_addresses
from statemachines.sqlite import dbapi
from tests.certificates import DAY, Authority
from tests.consensus.hosting.hosts import raftyard
from tests.consensus.hosting.status.waiting import wait_for
from tests.consensus.served import Notes, Served

pytestmark = pytest.mark.slow


class Group(Served):
    """Members with certificates on both ports. ``files`` are the arguments of a client."""

    def __init__(self, directory, **options):
        self.authority = Authority(directory / "tls")
        self.trusted = directory / "trusted.pem"
        self.trusted.write_bytes(self.authority.file.read_bytes())
        cert, self.key = self.authority.sign("member")
        given = {"cert": cert, "key": self.key, "trusted-ca": self.trusted}
        flags = [f"--{port}{name}-file={given[name]}" for port in ("", "peer-") for name in given]
        super().__init__(directory, *flags, peer_scheme="https", **options)
        self.metrics = dict(zip(self.peers, free_addresses(len(self.peers)), strict=True))
        cert, key = self.authority.sign("client")
        self.files = {"cacert": self.trusted, "cert": cert, "key": key}

    def launch(self, name):
        super().launch(
            name,
            f"--listen-client-urls=https://{self.clients[name]}",
            f"--listen-metrics-urls=http://{self.metrics[name]}",
        )

    def get(self, path, name="ann"):
        try:
            return httpx.get(f"http://{self.metrics[name]}{path}", trust_env=False, verify=False)
        except httpx.TransportError:
            return httpx.Response(599)

    def wait_healthy(self):
        wait_for(lambda: [self.get("/health/strict", name).is_success for name in self.peers], all)

    def restart(self, name):
        self.kill(name, signal.SIGTERM)
        self.launch(name)
        self.wait_healthy()

    def read_notes(self, timeout_s=60, **files):
        with SyncClient(self.endpoints, **self.files | files) as client:
            return proxy(client, Notes, timeout_s=timeout_s).all()

    def status(self):
        flags = [f"--{name}={path}" for name, path in self.files.items()]
        printed = raftyard("status", "--endpoints", self.endpoints[0], *flags).stdout
        return " ".join(printed.split())


@pytest.mark.drill("certificate-expiring", "certificate-expired", "certificate-unusable")
def test_a_renewed_file_ends_each_problem_without_a_restart(tmp_path):
    with Group(tmp_path, size=1) as group:
        group.wait_healthy()
        with SyncClient(group.endpoints, **group.files) as client:
            proxy(client, Notes).add("kept")

        def renew():
            assert group.get("/health/strict").status_code == 503
            group.authority.sign("member")
            assert group.read_notes() == ["kept"]
            group.wait_healthy()

        group.authority.sign("member", left=DAY / 24)
        status = group.status()
        assert "--cert-file expires at" in status and "Renew the certificate" in status
        assert 'expiry_timestamp_seconds{flag="--peer-cert-file"}' in group.get("/metrics").text
        renew()

        group.key.write_text("half of a key")
        status = group.status()
        assert "has no valid private key" in status and "Correct the file" in status
        renew()

        group.authority.sign("member", expired=True)
        status = group.status()
        assert "stay in use" in status and "--cert-file expired at" in status
        assert group.get("/health").is_success

        group.kill("ann", signal.SIGTERM)
        group.launch("ann")
        log = wait_for(group.log("ann").read_text, lambda text: "so new connections fail" in text)
        assert "Renew the certificate" in log
        wait_for(lambda: group.get("/health").status_code, lambda code: code == 503)
        with pytest.raises(ConsensusError):
            group.read_notes(timeout_s=1)
        renew()


@pytest.mark.drill("SECRETS.md#renew-certificates")
def test_running_members_and_clients_change_their_authority(tmp_path):
    with (
        Group(tmp_path, size=2) as group,
        SyncClient(group.clients["bob"], **group.files) as client,
    ):
        group.wait_healthy()
        notes = proxy(client, Notes, timeout_s=60)
        notes.add("before")
        cert, key = group.authority.sign("removed")
        successor = Authority(tmp_path / "tls", "successor")

        group.trusted.write_bytes(group.authority.file.read_bytes() + successor.file.read_bytes())
        successor.sign("member")
        successor.sign("client")
        assert group.read_notes(cert=cert, key=key) == ["before"]
        group.trusted.write_bytes(successor.file.read_bytes())

        with pytest.raises(ConsensusError):
            group.read_notes(timeout_s=1, cert=cert, key=key)
        group.restart("bob")  # the other member and the client now need their new files
        notes.add("after")
        assert notes.all() == ["before", "after"]
        assert client.report(60).reporter == "bob"


def test_the_shared_client_of_the_sql_driver_uses_renewed_files(tmp_path):
    with Group(tmp_path, size=1, machine="statemachines:Database") as group:
        group.wait_healthy()

        def run(statement):
            connection = dbapi.connect(group.endpoints, autocommit=True, **group.files)
            with contextlib.closing(connection):
                return connection.execute(statement).fetchall()

        run("CREATE TABLE kept AS SELECT 7")
        successor = Authority(tmp_path / "tls", "successor")
        successor.sign("member")
        successor.sign("client")
        group.trusted.write_bytes(successor.file.read_bytes())
        group.restart("ann")
        assert run("SELECT * FROM kept") == [(7,)]
