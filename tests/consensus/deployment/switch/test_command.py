"""`raftyard switch` with real processes. SWITCHES=20 in the environment makes a longer run."""

import contextlib
import json
import os
import sys
from subprocess import PIPE, STDOUT, Popen

import attrs
import pytest

from consensus import SyncClient, proxy
from consensus.launcher.cluster import Cluster, Program
from tests.consensus.deployment.switch import ledger
from tests.upgrade.releases import PRESENT, previous_release
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

SWITCHES = int(os.environ.get("SWITCHES", "2"))
PROGRAM = attrs.evolve(Program.serve(f"{ledger.__name__}:Ledger"), ready_path="/readyz")


def raftyard(cluster, name, *arguments):
    options = ["--endpoints", ",".join(cluster.endpoints), "--timeout=30"]
    command = [sys.executable, "-m", "consensus.cli", name, *options, *arguments]
    return Popen(command, stdin=PIPE, stdout=PIPE, stderr=STDOUT, text=True)


def outcome(process):
    output, _ = process.communicate(timeout=90)
    return process.returncode, output


def switch(cluster, release, *, one_by_one=False, **environment):
    """Run the command. Its `cat` stands for the deployment, which this function does meanwhile."""
    environment["LEDGER_RELEASE"] = str(release)
    cluster.program = attrs.evolve(PROGRAM, environment=environment)
    with raftyard(cluster, "switch", "--wait=60", f"v{release}", "--", "cat") as process:
        assert "commands wait" in process.stdout.readline()
        if not one_by_one:
            cluster.stop()
        for member in cluster.members:
            cluster.kill(member)
            cluster.launch(member)
            if one_by_one:
                wait_until_sync(lambda member=member: is_ready(member), 60)
        return outcome(process)


def is_ready(member):
    with SyncClient([member.client]) as client:
        return all(health.ready for health in client.health().values())


def state_of(member):
    with SyncClient([member.client]) as client:
        return proxy(client, ledger.Ledger).read()


@contextlib.contextmanager
def paying(cluster, release):
    command = [sys.executable, ledger.__file__, release.name, *cluster.endpoints]
    environment = os.environ | {"PYTHONPATH": str(release.tree)}
    with Popen(command, stdin=PIPE, stdout=PIPE, env=environment, text=True) as process:
        yield process


def wait_for_both_clients(cluster, release):
    def payers():
        payments, _ = state_of(cluster.members[0])
        return {payment.split()[0] for payment, amount in payments if amount == release}

    wait_until_sync(lambda: len(payers()) == 2, 60)


@pytest.mark.timeout(120 + 30 * SWITCHES)
def test_no_call_fails_and_each_has_the_effect_of_one_program(tmp_path):
    with (
        Cluster(PROGRAM, tmp_path) as cluster,
        paying(cluster, PRESENT) as new_client,
        paying(cluster, previous_release()) as old_client,
    ):
        wait_for_both_clients(cluster, 0)
        for release in range(1, SWITCHES + 1):
            code, output = switch(cluster, release, one_by_one=release % 2 == 0)
            assert code == 0 and f"the group runs the program 'v{release}'" in output
            wait_for_both_clients(cluster, release)
        acknowledged = json.loads(outcome(new_client)[1]) | json.loads(outcome(old_client)[1])
        for payments, total in map(state_of, cluster.members):
            amounts = [amount for _, amount in payments]
            assert sorted(payments) == sorted(acknowledged.items())
            assert amounts == sorted(amounts)
            assert total == sum(amounts)
        assert f"v{SWITCHES} (the group's) on" in outcome(raftyard(cluster, "status"))[1]


def test_each_failure_says_how_to_continue(tmp_path):
    with Cluster(PROGRAM, tmp_path, size=1) as cluster:
        code, output = outcome(raftyard(cluster, "switch", "v1", "--", "./missing.sh"))
        assert code == 1 and "has not begun" in output
        code, output = outcome(raftyard(cluster, "switch", "--wait=0", "v1", "--", "true"))
        assert code == 1 and f"Restart {cluster.members[0].name} with that program" in output
        code, output = outcome(raftyard(cluster, "switch", "v1", "--", "false"))
        assert code == 1 and "continues with the program without a label" in output
        assert outcome(raftyard(cluster, "call", "pay", "payment=first")) == (0, "0\n")
        code, output = switch(cluster, 1, LEDGER_IS_BROKEN="1")
        assert code == 1 and "has failed with ValueError" in output
        code, output = outcome(raftyard(cluster, "switch", "--abort"))
        assert code == 0 and "continues with the program without a label" in output
        assert "deploy that program: commands wait" in output
        assert "Commands wait." in outcome(raftyard(cluster, "status"))[1]
        assert switch(cluster, 2)[0] == 0
        assert state_of(cluster.members[0]) == ([("first", 0)], 0)
