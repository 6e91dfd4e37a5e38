"""``raftyard serve`` tells systemd when the next member may stop."""

import signal
import socket

import attrs
import pytest

from consensus import SyncClient, proxy
from consensus.launcher.cluster import Cluster, Program
from tests.consensus.deployment.switch.processes import MIGRATION, SOURCE, WAIT_S, Shop
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow


class Units:
    """Restarts members, and reads their notifications."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.sockets = {}

    def restart(self, name, label, convert="", *, auto_switch=True):
        directory = self.cluster.directory / label
        directory.mkdir(exist_ok=True)
        source = SOURCE.format(label=label, version=f"{2 if convert else 1}, {auto_switch=}")
        (directory / "shop.py").write_text(source + (MIGRATION.format(convert) if convert else ""))
        self.stop(name)
        self.sockets[name] = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.sockets[name].bind("")  # Linux chooses an abstract address
        self.sockets[name].settimeout(WAIT_S)
        address = f"@{self.sockets[name].getsockname()[1:].decode()}"
        program = Program.serve("shop:Shop", directory)
        self.cluster.program = attrs.evolve(program, environment={"NOTIFY_SOCKET": address})
        self.cluster.launch(self.cluster.named(name))

    def stop(self, name):
        if name in self.sockets:
            if self.cluster.named(name).running:
                self.cluster.kill(self.cluster.named(name), signal.SIGTERM)
            self.sockets.pop(name).close()

    def wait_for(self, name, text):
        """Return the first message with this text. No earlier message may end the start."""
        while text not in (message := self.sockets[name].recv(4096).decode()):
            assert "READY=1" not in message and "STOPPING=1" not in message, message
        return message


@pytest.fixture
def units(tmp_path):
    units = Units(Cluster(Program.serve("shop:Shop"), tmp_path, names=list("abc")))
    yield units
    units.cluster.stop()
    for each in units.sockets.values():
        each.close()


def test_a_restart_waits_for_readiness_and_fails_with_the_trial(units):
    for name in "abc":  # a founder waits for no majority
        units.restart(name, "v1")
        units.wait_for(name, "READY=1")
    with SyncClient(units.cluster.endpoints) as client:
        shop = proxy(client, Shop, timeout_s=WAIT_S)
        assert shop.add() == 1
        wait_until_sync(lambda: all(client.health().values()), WAIT_S)
        units.restart("a", "v0", auto_switch=False)
        assert "`raftyard switch --machine`" in units.wait_for("a", "STOPPING=1")
        units.restart("a", "bad", "raise ValueError")
        assert "'bad' was not deployed: its trial has failed" in units.wait_for("a", "STOPPING=1")
        member = units.cluster.named("a")
        assert member.process.wait(WAIT_S) == 1
        assert "stopped: the program 'bad' was not deployed" in member.log.read_text()
        assert shop.add() == 2

        units.stop("b")
        units.restart("a", "v2", "self.total *= 100")
        units.wait_for("a", "waits for an answer from b")
        units.restart("b", "v2", "self.total *= 100")
        for name in "ba":
            units.wait_for(name, "READY=1")
        units.restart("c", "v2", "self.total *= 100")
        units.wait_for("c", "READY=1")
        assert shop.add() == 201
