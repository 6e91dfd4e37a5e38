"""The leadership follows ``--leader-priority``."""

import signal
from unittest.mock import AsyncMock, Mock

import pytest

from consensus import types
from kvstore.client import Client, EtcdError
from kvstore.server.member import Server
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


async def test_a_stopping_leader_chooses_the_best_voter_that_is_up_to_date():
    """An engine lists the match indexes by priority. A real election could have any winner."""
    indexes = {"learner": 9, "behind": 3, "preferred": 9, "plain": 9, "leader": 9}
    members = [types.Member(name, "", name == "learner") for name in ("down", *sorted(indexes))]
    status = Mock(role=types.Role.LEADER, node_id="leader", members=members)
    engine = Mock(node_id="leader", status=lambda: status, match_indexes=lambda: indexes)
    engine.scaled_timeout_s.return_value = 0
    engine.transfer_automatically = AsyncMock()
    node = Mock(engine=engine)
    node.status.return_value = Mock(halted="", engine=status)
    await Server._transfer_leadership(Mock(node=node))
    assert engine.transfer_automatically.call_args.args[0] == "preferred"
