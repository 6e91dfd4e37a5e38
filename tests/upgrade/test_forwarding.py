"""A member whose program adds a machine forwards calls to a leader of the other release."""

import contextlib
import os
import subprocess
import sys
from unittest import mock

import pytest

from consensus import ProposalDropped, SyncClient, proxy
from consensus.launcher.ports import free_addresses
from statemachines import Counter
from tests.upgrade.releases import PRESENT, PREVIOUS_COMMIT, RELEASE_0_8, released

WAIT_S = 90
PROGRAM = """
import sys
from consensus import Replica
from statemachines import Counter

label, names, directory, port, own, *members = sys.argv[1:]

class Labelled(Counter, label=label):
    pass

replica = Replica(own, members, directory, client_address=port)
for name in names.split():
    replica.replicate(Labelled(), name=name)
with replica:
    print("started", flush=True)
    sys.stdin.read()
"""


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("has_old_leader", [True, False])
@pytest.mark.parametrize("commit", [RELEASE_0_8, PREVIOUS_COMMIT])
def test_calls_to_an_unchanged_machine_are_forwarded(tmp_path, commit, has_old_leader):
    addresses = free_addresses(4)
    peers, ports = addresses[:2], addresses[2:]
    releases = [released(commit), PRESENT] if has_old_leader else [PRESENT, released(commit)]

    def start(number, label, names):
        tree = releases[number].tree
        arguments = [label, names, tmp_path / str(number), ports[number], peers[number], *peers]
        process = subprocess.Popen(
            [sys.executable, "-c", PROGRAM, *arguments],
            cwd=tree,
            env={**os.environ, "PYTHONPATH": str(tree)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        stack.enter_context(process)
        stack.callback(process.kill)
        assert process.stdout.readline() == "started\n"
        return process

    with contextlib.ExitStack() as stack:
        _, forwarder = start(0, "v1", "sales"), start(1, "v1", "sales")
        client = stack.enter_context(SyncClient(ports[1]))
        sales = proxy(client, Counter, "sales", timeout_s=WAIT_S)
        assert sales.add(1) == 1
        forwarder.communicate(timeout=WAIT_S)
        start(1, "v2", "sales returns")  # only the member with v1 can serve, so it leads
        assert (sales.add(1), sales.read()) == (2, 2)
        one_attempt = mock.patch("consensus.calls.retries.Retry.allows", return_value=False)
        with one_attempt, pytest.raises(ProposalDropped, match="other machines"):
            client.propose(Counter.encode("add"), WAIT_S)
        assert sales.read() == 2
