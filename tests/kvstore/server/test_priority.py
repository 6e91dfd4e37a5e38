"""The leadership follows ``--leader-priority``."""

import signal

import pytest

from kvstore.client import Client, EtcdError
from tests.clusters import Cluster, Program
from tests.waiting import wait_until_sync


def leads(member):
    try:
        with Client(member.client) as client:
            status = client.status()
    except EtcdError:
        return False
    return status.leader == status.header.member_id


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_the_preferred_member_leads_also_after_a_restart(tmp_path):
    """Its transfer at the stop is not that of an operator, which would hold for ten minutes."""
    flags = "--election-timeout=300", "--heartbeat-interval=50"
    cluster = Cluster(Program.kvstore(), tmp_path, flags=flags)
    preferred = cluster.members[2]
    preferred.flags = ("--leader-priority=1",)
    with cluster:
        wait_until_sync(lambda: leads(preferred), 120)
        cluster.kill(preferred, signal.SIGTERM)
        cluster.launch(preferred)
        wait_until_sync(lambda: leads(preferred), 120)
