"""A release that adds a unique constraint meets members of the previous Raftyard release."""

import importlib
import signal
import sys

import attrs
import pytest

from consensus import (
    IncompatibleProgram,
    MethodMachine,
    SyncClient,
    UniqueViolation,
    check_release,
    command,
    proxy,
)
from consensus.launcher.cluster import Cluster, Program
from tests.upgrade.hashes import index_and_hash
from tests.upgrade.releases import ROOT
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

USERS = """
import consensus
from consensus import MethodMachine, Table, command

OPTIONS = {"unique": ["email"]} if hasattr(consensus, "UniqueViolation") else {}

class Users(MethodMachine, label="same"):
    def __init__(self):
        self.users = Table(**OPTIONS)

    @command
    def add(self) -> None:
        self.users[len(self.users)] = {"email": "ann"}
"""


class Users(MethodMachine):
    @command
    def add(self) -> None: ...


def test_the_check_objects_and_the_members_stay_equal_anyway(tmp_path, monkeypatch, previous):
    (tmp_path / "users.py").write_text(USERS)
    environment = {"PYTHONPATH": str(tmp_path), "PYTHONDONTWRITEBYTECODE": "1"}
    program = attrs.evolve(Program.serve("users:Users", ROOT), environment=environment)
    cluster = Cluster(program, tmp_path / "group", size=3)
    for member in cluster.members:
        member.prefix = "sh", "-c", 'cd "$0" && exec "$@"', str(previous.tree)
    monkeypatch.syspath_prepend(tmp_path)
    machine = importlib.import_module("users").Users()
    del sys.modules["users"]

    def is_enforced():
        try:
            users.add()
        except UniqueViolation:
            return True
        finally:
            wait_until_sync(lambda: len({*map(index_and_hash, cluster.endpoints)}) == 1, 60)
        return False

    with cluster, SyncClient(cluster.endpoints) as client:
        users = proxy(client, Users, timeout_s=60)
        with pytest.raises(IncompatibleProgram, match="Upgrade Raftyard on all members first"):
            check_release(machine, ",".join(cluster.endpoints))
        for member in cluster.members:
            assert not is_enforced()
            member.prefix = ()
            cluster.kill(member, signal.SIGTERM)
            cluster.launch(member)
            cluster.wait_ready()
        wait_until_sync(is_enforced, 90)
