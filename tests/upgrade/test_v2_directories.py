"""Members of the previous release apply the expiry of a v2 directory as the present one does."""

import attrs
import httpx
import pytest

from kvstore.client import Client
from tests.clusters import Cluster, Program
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
        http.put(f"http://{new}/v2/keys/job?dir=true&prevExist=true&ttl=2").raise_for_status()
        wait_until_sync(lambda: client.get("/job/a") is None, PATIENCE_S, "the expiry")
        for endpoint in cluster.endpoints:
            root = http.get(f"http://{endpoint}/v2/keys?quorum=true").json()["node"]
            assert [node["key"] for node in root["nodes"]] == ["/job-x"]
        assert len({client.hash_kv(endpoint).hash for endpoint in cluster.endpoints}) == 1
