"""Members with a leader priority work beside members of release 0.3.0, which has none."""

import attrs
import pytest

from consensus import SyncClient, proxy
from consensus.launcher.cluster import Cluster, Program
from statemachines import Counter
from tests.upgrade.releases import oldest_peer_release
from tests.waiting import wait_until_sync

WAIT_S = 120


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_a_preferred_member_follows_an_old_leader_and_transfers_to_it(tmp_path):
    present = Program.serve("statemachines:Counter")
    flags = "--election-timeout=400", "--heartbeat-interval=50"
    cluster = Cluster(present, tmp_path, names=("old", "plain", "fast"), flags=flags)
    old, plain, fast = cluster.members
    fast.flags = ("--leader-priority=1",)
    try:
        cluster.program = attrs.evolve(present, directory=oldest_peer_release().tree)
        cluster.launch(old)
        cluster.program = present
        cluster.launch(plain)
        with SyncClient(cluster.endpoints, operation_timeout_s=WAIT_S) as client:

            def fast_knows():
                return client.status()[f"http://{fast.client}"].get("leader")

            counter = proxy(client, Counter, timeout_s=WAIT_S)
            client.transfer_leadership("old")
            cluster.launch(fast)
            wait_until_sync(fast_knows, WAIT_S)
            assert counter.add(1) == 1
            # A new leader that no operator has chosen.
            cluster.kill(plain)
            cluster.kill(old)
            cluster.launch(plain)
            wait_until_sync(lambda: fast_knows() == "fast", WAIT_S)
            cluster.program = attrs.evolve(present, directory=oldest_peer_release().tree)
            cluster.launch(old)
            assert client.transfer_leadership("old") == "old"
            assert counter.add(1) == 2
    finally:
        cluster.stop()
    assert "Traceback" not in "".join(each.log.read_text() for each in cluster.members)
