"""What programs for ``sqlite3`` rely on, with ``transactions=sqlite3``."""

import sqlite3
from contextlib import closing

import pytest

from consensus import SyncClient
from consensus.launcher.cluster import Cluster, Program
from statemachines.sqlite import dbapi
from tests.waiting import wait_until_sync


def test_a_function_that_the_members_lack_fails_only_where_it_is_used(address):
    with closing(dbapi.connect(f"raftyard://{address}?transactions=sqlite3")) as connection:
        connection.create_function("regexp", 2, max)
        connection.create_aggregate("spread", 1, list)
        connection.create_collation("german", max)
        with pytest.raises(sqlite3.OperationalError, match="no such function: spread"):
            connection.execute("SELECT spread(1)")
        with pytest.raises(sqlite3.OperationalError, match="no such collation sequence: german"):
            connection.execute("SELECT 'a' < 'b' COLLATE german")
        with pytest.raises(dbapi.NotSupportedError, match="define_functions"):
            connection.create_function("lower", 1, str.casefold)
        with pytest.raises(dbapi.NotSupportedError, match="define_functions"):
            connection.create_collation("nocase", max)


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_a_transaction_continues_after_the_leader_was_killed(tmp_path):
    with (
        Cluster(Program.serve("statemachines:Database"), tmp_path) as cluster,
        closing(SyncClient(cluster.endpoints)) as client,
    ):
        leaders = []

        def has_leader():
            leaders.append(max(client.status().values(), key=lambda s: s["term"])["leader"])
            return leaders[-1] is not None

        wait_until_sync(has_leader, 60)
        leader = cluster.named(leaders[-1])
        endpoints = sorted(cluster.endpoints, key=lambda each: each != leader.client)
        url = f"raftyard://{','.join(endpoints)}?transactions=sqlite3&timeout=120&lease_s=120"
        with closing(dbapi.connect(url)) as writer, closing(dbapi.connect(url)) as reader:
            writer.execute("CREATE TABLE t (a)")
            assert writer.execute("INSERT INTO t VALUES ('before')").lastrowid == 1
            cluster.kill(leader)
            assert reader.execute("SELECT a FROM t").fetchall() == []
            assert writer.execute("INSERT INTO t VALUES ('after')").lastrowid == 2
            writer.commit()
            assert reader.execute("SELECT a FROM t").fetchall() == [("before",), ("after",)]
