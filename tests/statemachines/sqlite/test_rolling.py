"""A database in a group of which one member still runs the previous release."""

import inspect
import os
import subprocess
import sys

import pytest

from consensus import command, with_options
from statemachines import SqliteMachine
from statemachines.sqlite import Database, dbapi
from tests.consensus.hosting.hosts import addresses
from tests.statemachines.sqlite.members import TIMEOUT_S
from tests.upgrade.releases import previous_release
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow


class Places(SqliteMachine):
    migrations = (
        """CREATE VIRTUAL TABLE r USING rtree (id, a, b); INSERT INTO r VALUES (1, 2, 3);
           CREATE VIRTUAL TABLE f USING fts5 (a, content = ''); INSERT INTO f VALUES ('word');
           CREATE TABLE control (a)""",
    )

    @command
    def differ(self):
        self.db.execute("INSERT INTO control VALUES (?)", [os.getpid()])  # raftyard: allow


OLD_MEMBER = f"""
import os, sys
import consensus.group.checks.hashing
from consensus import Replica, command
from statemachines import Database, SqliteMachine

{inspect.getsource(Places)}

consensus.group.checks.hashing.INTERVAL_MS_MAX = 1024
replica = Replica("c", eval(sys.argv[1]), "c")
replica.replicate(Database()), replica.replicate(Places())
with replica:
    for _ in sys.stdin:
        print(list(replica.status().problems), flush=True)
"""


def test_transactions_work_in_a_mixed_group_and_hashes_raise_no_false_alarm(members, monkeypatch):
    monkeypatch.setattr("consensus.services.checks.hashing.INTERVAL_MS_MAX", 1024)
    monkeypatch.setattr("consensus.deployment.versions.admission.START_S", 0)
    (members.directory / "old.py").write_text(OLD_MEMBER)
    on_tcp = {"members": addresses("abc"), "shared_port": None}
    program = [sys.executable, "old.py", repr(on_tcp["members"])]
    environment = {**os.environ, "PYTHONPATH": str(previous_release().tree)}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    counters = "SELECT last_insert_rowid(), changes()"

    def all_problems():
        places.differ()
        print(file=old.stdin, flush=True)
        return [str(members.replicas["a"].status().problems), old.stdout.readline()]

    def is_committed():
        try:
            with connection:
                rowid = connection.execute("INSERT INTO t VALUES (1)").lastrowid
                return connection.execute(counters).fetchall() == [(rowid, 1)]
        except dbapi.OperationalError as error:
            assert not isinstance(error, dbapi.CommitUnknown)
            return False

    with subprocess.Popen(
        program, cwd=members.directory, env=environment, text=True, **pipes
    ) as old:
        try:
            # Two new founders would activate their release without the old founder.
            database, places = members.run("a", Database(), Places(), **on_tcp)
            with_options(database, timeout_s=TIMEOUT_S).execute("CREATE TABLE t (a)")
            members.run("b", Database(), Places(), **on_tcp)
            members.wait_for_reports()
            connection = dbapi.connect(database, timeout=TIMEOUT_S)
            wait_until_sync(is_committed, TIMEOUT_S)
            wait_until_sync(
                lambda: all("Places.control" in each for each in all_problems()), TIMEOUT_S
            )
            assert [each.count("differs between") for each in all_problems()] == [1, 1]
            old.communicate(timeout=TIMEOUT_S)
        finally:
            old.kill()
    upgraded, _ = members.run("c", Database(), Places(), **on_tcp)
    wait_until_sync(is_committed, TIMEOUT_S)
    assert upgraded.query("SELECT * FROM t") == [(1,), (1,)]
