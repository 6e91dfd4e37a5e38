"""Members of the previous release apply the expiry of a v2 directory as the present one does."""

import attrs
import httpx
import pytest

from kvstore.client import Client
from tests.clusters import Cluster, Program
from tests.kvstore.cli.kvctl.running import kvctl
from tests.upgrade.releases import PRESENT
from tests.waiting import wait_until_sync

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]

PATIENCE_S = 60


@pytest.fixture
def cluster(tmp_path, previous):
    """Only the first member runs the present release."""
    cluster = Cluster(Program.kvstore(), tmp_path, 3, ["--enable-v2"])
    try:
        for member, release in zip(cluster.members, (PRESENT, previous, previous), strict=True):
            cluster.program = attrs.evolve(cluster.program, directory=release.tree)
            cluster.launch(member)
        cluster.wait_ready()
        yield cluster
    finally:
        cluster.stop()


def test_all_members_remove_the_keys(cluster):
    new, old, _ = cluster.endpoints
    with (
        Client(cluster.endpoints, timeout_s=PATIENCE_S) as client,
        httpx.Client(timeout=PATIENCE_S) as http,
    ):
        for key in ("job/a", "job/b/c?ttl=900", "job-x"):
            http.put(f"http://{old}/v2/keys/{key}").raise_for_status()
        successor = f"{client.status(new).header.member_id:x}"

        def expires_with_its_keys():
            """A leader of the previous release, which a busy host may elect, keeps the keys."""
            kvctl(["move-leader", successor], {"ETCDCTL_ENDPOINTS": ",".join(cluster.endpoints)})
            http.put(f"http://{new}/v2/keys/job?dir=true&prevExist=true&ttl=2")
            wait_until_sync(lambda: client.get("/job/") is None, PATIENCE_S, "the expiry")
            return client.get("/job/a") is None

        wait_until_sync(expires_with_its_keys, 2 * PATIENCE_S, "the removal of the keys")
        for endpoint in cluster.endpoints:
            root = http.get(f"http://{endpoint}/v2/keys?quorum=true").json()["node"]
            assert [node["key"] for node in root["nodes"]] == ["/job-x"]
        assert len({client.hash_kv(endpoint).hash for endpoint in cluster.endpoints}) == 1
