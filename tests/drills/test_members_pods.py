"""Pods lose their volumes. They are real processes, started by the StatefulSet's script."""

import shutil

import pytest

from consensus import SyncClient, proxy
from statemachines import Counter
from tests.deploy.hosts import SECRET, TIMEOUT_S, ForkedHosts
from tests.deploy.statefulset import CONTAINER, pod_host, start_pod
from tests.drills.members import load, wait_for_health
from tests.waiting import wait_until_sync

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

FOUNDERS = {"machine-0", "machine-1", "machine-2"}


class Pods:
    """Three pods with a counter, and a client with default timeouts that lists all of them."""

    def __init__(self, hosts):
        self.hosts = hosts
        self.count = 0
        self.connect()

    def connect(self):
        endpoints = [self.hosts.address(pod_host(number), 8001) for number in range(3)]
        self.client = self.hosts.enter_context(SyncClient(endpoints, secret=SECRET))

    def start(self, *numbers, service=0, **settings):
        """Start pods. The Service leads to the pod with the number ``service``."""
        self.hosts.ports["machine.test.svc", "7001"] = self.hosts.ports[pod_host(service), "7001"]
        for number in numbers:
            start_pod(self.hosts, number, MACHINE="statemachines:Counter", **settings)

    def process(self, number):
        return self.hosts.processes[pod_host(number)]

    def volume(self, number):
        return self.hosts.directory / pod_host(number)

    def name(self, number):
        return (self.volume(number) / "name").read_text().strip()

    def restart(self, number, **settings):
        self.hosts.stop(pod_host(number))
        self.start(number, **settings)

    def lose(self, *numbers):
        for number in numbers:
            self.process(number).kill()
        for number in numbers:
            self.process(number).wait()
            shutil.rmtree(self.volume(number))

    def call(self):
        self.count += 1
        assert proxy(self.client, Counter).add(1) == self.count

    def wait_for_problem(self, number, text):
        with self.hosts.client(pod_host(number)) as client:
            wait_until_sync(lambda: text in str(client.health()), TIMEOUT_S, text)

    def wait_ready(self, *numbers):
        self.hosts.wait_for("/readyz", *map(pod_host, numbers))

    def assert_whole(self, *warnings):
        self.wait_ready(0, 1, 2)
        wait_for_health(self.client, warnings)
        self.call()
        roles = {member.id: member.learner for member in self.client.list_members()}
        assert roles == {self.name(number): False for number in range(3)}


@pytest.fixture
def pods(tmp_path):
    with ForkedHosts(tmp_path) as hosts:
        pods = Pods(hosts)
        pods.start(0, 1, 2, founding=True)
        pods.assert_whole()
        yield pods


@pytest.mark.drill("not-joined")
def test_the_leader_replaces_itself_and_a_second_pod_needs_an_operator(pods):
    pods.client.transfer_leadership("machine-0")
    with load(pods.call):
        pods.lose(0)
        pods.start(0, service=1)
        pods.wait_ready(0)
    pods.assert_whole("member-replaced")
    with load(pods.call):
        pods.lose(1)
        pods.start(1)
        pods.wait_for_problem(1, "run `raftyard member remove machine-1`")
        pods.client.remove_member("machine-1")
        pods.wait_ready(1)
    pods.assert_whole("member-replaced")


@pytest.mark.drill("not-joined")
@pytest.mark.drill("member-replaced")
@pytest.mark.drill("KUBERNETES.md#replace-a-member")
def test_a_rollout_with_a_wrong_mount_replaces_one_member(pods, tmp_path):
    def unmount(number):
        pods.hosts.stop(pod_host(number))
        pods.volume(number).rename(tmp_path / f"volume {number}")
        pods.start(number)

    def mount(number):
        pods.lose(number)
        (tmp_path / f"volume {number}").rename(pods.volume(number))
        pods.start(number)

    with load(pods.call):
        unmount(2)
        pods.wait_ready(2)
        substitute = pods.name(2)
        unmount(1)
        pods.wait_for_problem(1, "Mount the volume of machine-1")
        assert set(pods.client.members()) == {"machine-0", "machine-1", substitute}

        mount(1)
        pods.wait_ready(1)
        mount(2)
        assert pods.process(2).wait(TIMEOUT_S) != 0
        assert list(pods.volume(2).glob("data/wal/*.wal"))
        pods.client.remove_member(substitute)
        pods.lose(2)
        pods.start(2)
    pods.assert_whole()


@pytest.mark.drill("KUBERNETES.md#recover-from-quorum-loss-with-one-pod")
def test_two_lost_pods_replace_nobody_until_the_third_recovers_the_group(pods):
    def silence_s():
        lost = survivor.report().members[1:]
        return min(member.last_contact_s for member in lost)

    pods.client.transfer_leadership("machine-0")
    pods.lose(1, 2)
    pods.start(1, 2)
    for number in 1, 2:
        pods.wait_for_problem(number, "has not joined the group")
    with pods.hosts.client(pod_host(0)) as survivor:
        wait_until_sync(lambda: silence_s() > 6, TIMEOUT_S)
        assert set(survivor.members()) == FOUNDERS
        advice = "Recover from quorum loss"
        wait_until_sync(
            lambda: any(advice in it.remedy for it in survivor.report().problems), TIMEOUT_S
        )
    assert [status["leader"] for status in pods.client.status(TIMEOUT_S).values()] == [None] * 3

    pods.restart(0, survivor="machine-0")
    pods.assert_whole()
    pods.restart(0)
    pods.assert_whole()


@pytest.mark.drill(
    "KUBERNETES.md#restore-the-group-from-a-backup", "KUBERNETES.md#add-or-remove-a-member"
)
def test_restored_pods_gain_and_lose_a_member(pods, tmp_path, monkeypatch):
    pods.client.backup(tmp_path / "backup")
    pods.lose(0, 1, 2)
    with monkeypatch.context() as patch:
        *shell, script = CONTAINER["command"]
        script = script.replace("raftyard serve", f"raftyard serve --restore {tmp_path}/backup")
        patch.setitem(CONTAINER, "command", [*shell, script])
        pods.start(0, 1, 2, founding=True)
    pods.connect()
    pods.assert_whole()
    pods.restart(2)
    pods.start(3)
    pods.wait_ready(2, 3)
    pods.client.remove_member(pods.name(3))
    pods.lose(3)
    pods.assert_whole()
