"""A paused worker loses its lock, and writes afterwards. Only a fencing token stops that write."""

import contextlib
import sqlite3
import sys
import time

from consensus import SyncClient, proxy
from statemachines import Locks, hold

UNFENCED = "INSERT INTO writes VALUES (:token)"
FENCED = "INSERT INTO writes SELECT :token WHERE :token >= (SELECT max(token) FROM writes)"


def execute(database, statement, **values):
    with contextlib.closing(sqlite3.connect(database, timeout=30)) as storage, storage:
        return storage.execute(statement, values).fetchall()


def work(endpoints, database, statement):
    client = SyncClient(endpoints.split(","))
    with client, hold(proxy(client, Locks), "report", ttl_s=3) as lock:
        print("holding")
        for _ in range(30):  # prepares the report
            time.sleep(0.1)
        execute(database, statement, token=lock.token)
        print("finished")


def tokens_after_a_pause(cluster, database, statement):
    execute(database, "CREATE TABLE writes AS SELECT 0 AS token")
    command = ["python", __file__, "{endpoints}", database, statement]
    (first,) = cluster.start_clients(command)
    cluster.wait_for_output(first, "holding")
    cluster.pause(first)

    (second,) = cluster.start_clients(command)
    cluster.wait_for_output(second, "finished")  # the first worker's lock has expired
    cluster.heal()
    cluster.wait_for_output(first, "finished")
    return execute(database, "SELECT token FROM writes WHERE token > 0 ORDER BY rowid")


def test_the_former_holder_writes_last(chaos_cluster, tmp_path):
    earlier, later = tokens_after_a_pause(chaos_cluster(Locks), tmp_path / "db", UNFENCED)
    assert later < earlier


def test_a_fencing_token_stops_the_former_holder(chaos_cluster, tmp_path):
    assert len(tokens_after_a_pause(chaos_cluster(Locks), tmp_path / "db", FENCED)) == 1


if __name__ == "__main__":
    work(*sys.argv[1:])
