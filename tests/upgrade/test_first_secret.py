"""A group of the previous release without a secret is upgraded, and gets one while it serves.

Its members listen beyond loopback, so this module runs as a program in a network namespace.
"""

import contextlib
import signal
import subprocess
import sys
from pathlib import Path

import attrs
import pytest

from chaos.cluster.namespaces import unavailable_reason
from consensus import ConsensusError, SyncClient, proxy
from consensus.launcher.cluster import Cluster, Program, tail
from statemachines import Counter
from tests.drills.members import load
from tests.interop import unavailable
from tests.upgrade.releases import ROOT, previous_release
from tests.waiting import wait_until_sync

HOST, SECRET, WAIT_S = "192.0.2.1", "the first secret of this group", 60


@pytest.mark.slow
@pytest.mark.drill("SECRETS.md#add-a-first-secret")
def test_no_call_fails_while_a_group_gets_its_first_secret(tmp_path):
    if reason := unavailable_reason():
        unavailable(reason)
    setup = f'ip link set lo up && ip address add {HOST}/32 dev lo && exec "$@"'
    program = sys.executable, "-m", "tests.upgrade.test_first_secret"
    command = "unshare", "--net", "sh", "-c", setup, "sh", *program
    subprocess.run([*command, tmp_path, previous_release().tree], cwd=ROOT, check=True)


@contextlib.contextmanager
def adding(endpoints, secret, totals):
    """Add 1 again and again, and collect the results. A failed call fails the block."""
    with SyncClient(endpoints, secret=secret) as client:
        counter = proxy(client, Counter, timeout_s=WAIT_S)
        with load(lambda: totals.append(counter.add(1))):
            yield


def follow_the_steps(group):
    present, totals = attrs.evolve(group.program, directory=ROOT), []

    def restart(member, secret="", accepted=""):
        variables = {"RAFTYARD_SECRET": secret, "RAFTYARD_ACCEPTED_SECRET": accepted}
        group.program = attrs.evolve(present, environment={k: v for k, v in variables.items() if v})
        group.kill(member, signal.SIGTERM)
        group.launch(member)

    def restart_each(**secrets):
        for member in group.members:
            restart(member, **secrets)
            with SyncClient([member.client], secret=SECRET) as client:
                proxy(client, Counter, timeout_s=WAIT_S).read()

    def problems():
        with SyncClient(group.endpoints, secret=SECRET) as client:
            return " ".join(client.report(WAIT_S).problems)

    with adding(group.endpoints, None, totals):
        restart(first := group.members[0])
        assert first.process.wait(WAIT_S) == 1 and "the same secret=" in tail(first)
        restart(first, accepted=SECRET)
        assert first.process.wait(WAIT_S) == 1 and "also needs secret=" in tail(first)
        restart_each(secret="none", accepted=SECRET)
        restart_each(secret=SECRET, accepted="none")
        wait_until_sync(lambda: "use it now" in problems(), WAIT_S)
    with adding(group.endpoints, SECRET, totals):
        wait_until_sync(lambda: "use it now" not in problems(), WAIT_S)
        assert '"none" is accepted; no connection has used it' in problems()
        restart_each(secret=SECRET)
    assert len(totals) > 20 and totals == list(range(1, len(totals) + 1))
    wait_until_sync(lambda: not problems(), WAIT_S)
    with SyncClient(group.endpoints, secret=SECRET) as client:
        assert proxy(client, Counter, timeout_s=WAIT_S).read() == len(totals)
    with SyncClient(group.endpoints) as client, pytest.raises(ConsensusError):
        proxy(client, Counter, timeout_s=1).read()


def main(directory, old_tree):
    group = Cluster(Program.serve("statemachines:Counter", old_tree), directory, size=0)
    for number, name in enumerate("abc", 1):
        group.new_member(name, f"{HOST}:{8000 + number}", f"{HOST}:{7000 + number}")
    with group:
        follow_the_steps(group)


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
