"""A group stays equal through its upgrade while commands fail half-way."""

import signal

import attrs
import pytest

from consensus import MethodMachine, Refused, SyncClient, command, proxy
from consensus.launcher.cluster import Cluster, Program
from tests.upgrade.hashes import index_and_hash
from tests.upgrade.releases import ROOT
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

BANK = """
from consensus import MethodMachine, Refused, Table, command, context

class Bank(MethodMachine):
    def __init__(self):
        self.count, self.history, self.rows = 0, {"all": []}, Table()

    @command
    def fail(self):
        self.count += 1
        self.history["all"].append(self.count)
        self.rows[self.count] = [self.count]
        context.emit(self.count)
        raise Refused("half-way")

    @command
    def catch(self) -> list[int]:
        try:
            self.fail()
        except Refused:
            return [self.count, len(self.history["all"]), len(self.rows)]
"""


class Bank(MethodMachine):
    @command
    def fail(self): ...

    @command
    def catch(self) -> list[int]: ...


def test_all_members_keep_the_changes_until_the_activation(tmp_path, previous):
    (tmp_path / "bank.py").write_text(BANK)
    environment = {"PYTHONPATH": str(tmp_path), "PYTHONDONTWRITEBYTECODE": "1"}
    program = attrs.evolve(Program.serve("bank:Bank", ROOT), environment=environment)
    cluster = Cluster(program, tmp_path / "group", size=3)
    for member in cluster.members:
        member.prefix = "sh", "-c", 'cd "$0" && exec "$@"', str(previous.tree)

    def fail_twice():
        with pytest.raises(Refused, match="half-way"):
            bank.fail()
        (count,) = set(bank.catch())
        wait_until_sync(lambda: len({*map(index_and_hash, cluster.endpoints)}) == 1, 60)
        return count

    with cluster, SyncClient(cluster.endpoints) as client:
        bank = proxy(client, Bank, timeout_s=60)
        for upgraded, member in enumerate(cluster.members):
            assert fail_twice() == 2 * (upgraded + 1)
            releases = {each.release for each in client.report(timeout_s=60).members}
            assert len(releases) == 1 + (upgraded > 0)
            member.prefix = ()
            cluster.kill(member, signal.SIGTERM)
            cluster.launch(member)
            cluster.wait_ready()
        wait_until_sync(lambda: fail_twice() == fail_twice(), 90)
