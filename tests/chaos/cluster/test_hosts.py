"""On their own hosts, the library's members listen beyond loopback, and so need a secret."""

import sys

import pytest

from chaos.cluster.cluster import Cluster, ClusterOptions
from chaos.cluster.namespaces import unavailable_reason
from chaos.cluster.targets.base import Feature
from chaos.cluster.targets.machine import MachineTarget, ReplicaTarget
from chaos.cluster.targets.program import ProgramTarget
from consensus import Client, proxy
from statemachines import Counter
from tests.interop import unavailable

PROGRAM = """
import sys, threading, consensus, statemachines
replica = consensus.Replica(sys.argv[1], sys.argv[2].split(","))
replica.replicate(statemachines.Counter())
with replica:
    threading.Event().wait()
"""
TARGETS = {
    "serve": MachineTarget("statemachines:Counter"),
    "replica": ReplicaTarget("statemachines:Counter"),
    "program": ProgramTarget([sys.executable, "-c", PROGRAM, "{address}", "{members}"]),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", TARGETS)
async def test_a_workload_needs_no_secret(name, tmp_path):
    if reason := unavailable_reason():
        unavailable(reason)
    options, wants = ClusterOptions(nodes=2), frozenset({Feature.HOSTS})
    async with (
        Cluster(TARGETS[name], tmp_path, options, wants=wants) as cluster,
        Client([*cluster.client_addresses.values()]) as client,
    ):
        assert await proxy(client, Counter, timeout_s=60).add.aio(5) == 5
