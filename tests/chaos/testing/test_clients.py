"""Programs that are clients of a cluster, and their faults."""

import asyncio
import re
from pathlib import Path

import pytest

from chaos.api import ClusterFailed, TargetUnavailable, start_cluster
from examples.faults import test_lock as lock
from statemachines import Locks
from tests.interop import require_program

pytestmark = pytest.mark.slow

POLLER = """
import http.client, sys, time
while True:
    reached = ""
    for endpoint in sys.argv[1].split(","):
        try:
            connection = http.client.HTTPConnection(endpoint, timeout=60)
            connection.request("GET", "/version")
            reached += "+" if b"etcdserver" in connection.getresponse().read() else "?"
        except (OSError, http.client.HTTPException):
            reached += "-"
    print(reached)
    time.sleep(0.2)
"""


def test_the_example_of_a_lock(tmp_path):
    assert len(Path(lock.__file__).read_text().splitlines()) <= 60
    with start_cluster(Locks, tmp_path / "cluster") as cluster:
        lock.test_the_former_holder_writes_last(lambda _: cluster, tmp_path)
        (tmp_path / "db").unlink()
        lock.test_a_fencing_token_stops_the_former_holder(lambda _: cluster, tmp_path)


@pytest.mark.parametrize("target", ["kvstore", "etcd"])
def test_each_client_has_its_own_links_and_faults(target, tmp_path):
    if target == "etcd":
        require_program("etcd")
    with start_cluster(target, tmp_path) as cluster:
        first, second = cluster.start_clients(["python", "-c", POLLER, "{endpoints}"], 2)
        cluster.isolate(first)
        cluster.wait_for_output(first, "---")
        cluster.wait_for_output(second, "+++")
        assert "-" not in cluster.output(second)
        cluster.isolate(second, "n2")
        assert cluster.wait_until(lambda: re.findall(r"-\+-", cluster.output(second)))[0] == "-+-"

        cluster.kill(first)
        with pytest.raises(ClusterFailed, match="ended with exit code -9"):
            cluster.wait_for_output(first, "never")
        with pytest.raises(ClusterFailed, match=r"(?s)returned 0.*c1 ended with exit code -9.*c2"):
            cluster.wait_until(lambda: 0, timeout_s=0.1)
        with pytest.raises(TypeError, match="takes a function"):
            cluster.wait_until(False)
        with pytest.raises(TypeError, match="async def"):
            cluster.wait_until(lambda: asyncio.sleep(0))
        cluster.heal()
        cluster.wait_for_output(first, "+++")

        with pytest.raises(TargetUnavailable, match="isolated, paused and killed"):
            cluster.inject("net.latency", first)
        with pytest.raises(TargetUnavailable, match="is not a placeholder"):
            cluster.start_clients("true {members}")
        cluster.kill(second)
    assert (tmp_path / "logs/c2.log").read_text().count("--- start") == 1
    with pytest.raises(ClusterFailed, match="ended with exit code -9"):
        cluster.wait_for_output(first, "never")
