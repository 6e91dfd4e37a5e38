"""A member that restarts in an open switch waits for no election timeout."""

import attrs
import pytest

from consensus import SyncClient, proxy
from consensus.launcher.cluster import Cluster, Program
from tests.consensus.deployment.switch.labelled import Labelled
from tests.examples.running import ROOT
from tests.waiting import wait_until_sync


def kill(cluster):
    for member in cluster.members:
        member.process.kill()
    for member in cluster.members:
        member.process.wait()


def launch(cluster, member):
    """Start a member, and return its first role."""

    def role():
        with SyncClient([member.client]) as client:
            [status] = client.status().values()
        return status.get("role")

    cluster.launch(member)
    wait_until_sync(role, timeout_s=100)
    return role()


@pytest.mark.slow
def test_only_members_that_restart_in_a_switch_elect_at_once(tmp_path):
    program = Program.serve(f"{Labelled.__module__}:Labelled", ROOT)
    with Cluster(program, tmp_path) as cluster, SyncClient(cluster.endpoints) as client:
        machine = proxy(client, Labelled, timeout_s=60)
        machine.label()
        client.begin_switch("v2", 60)
        kill(cluster)
        cluster.flags = ("--election-timeout=600000",)  # longer than this test
        cluster.program = attrs.evolve(program, environment={"TEST_LABEL": "v2"})
        for member in cluster.members:
            launch(cluster, member)
        assert machine.label() == "v2"

        first = cluster.members[0]
        with SyncClient([first.client]) as direct:  # so this member has applied Finish
            proxy(direct, Labelled, timeout_s=60).label()
        first.process.terminate()
        first.process.wait()
        kill(cluster)
        assert launch(cluster, first) == "follower"
