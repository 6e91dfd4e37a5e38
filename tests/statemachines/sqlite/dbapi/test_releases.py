"""Scripts and large results between this release and the previous one, in both directions."""

import itertools
import os
import subprocess
import sys
from contextlib import ExitStack, closing

import pytest

from statemachines.sqlite import dbapi
from tests.interop import free_ports
from tests.upgrade.releases import PRESENT, previous_release
from tests.waiting import wait_until_sync

CLIENT = """
import sqlite3, sys
from statemachines.sqlite import dbapi

connection = dbapi.connect([sys.argv[1]], timeout=60)
connection.executescript("DROP TABLE IF EXISTS t; CREATE TABLE t (id INTEGER PRIMARY KEY, a, b)")
script = "INSERT INTO t (a, b) VALUES (random(), 1 / 7.0);" * 9
script += "INSERT INTO t (a, b) VALUES (last_insert_rowid() || ' ' || changes(), 0.5);"
try:
    connection.executescript(script * 5 + "INSERT OR FAIL INTO t (id) VALUES (51), (1);" + script)
except sqlite3.IntegrityError:
    connection.execute("UPDATE t SET a = ?, b = 2.5 WHERE id = 51", [bytes(range(256)) * 400])
rows = connection.execute("SELECT * FROM t").fetchall()
assert (len(rows), rows[49], connection.total_changes) == (51, (50, "49 1", 0.5), 52)
connection.commit()
assert connection.execute("SELECT * FROM t").fetchall() == rows
many = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 180) "
in_parts = connection.execute(many + "SELECT i, zeroblob(100000) FROM n").fetchall()
assert in_parts == [(number, bytes(100000)) for number in range(1, 181)]
print(ascii(rows))
"""


@pytest.mark.slow
def test_each_client_works_with_each_member_and_the_members_stay_equal(tmp_path):
    releases, ports = [previous_release(), PRESENT], free_ports(4)
    peers, clients = ([f"http://127.0.0.1:{port}" for port in ports[at::2]] for at in (0, 1))

    def options(release):
        return {"cwd": tmp_path, "env": {**os.environ, "PYTHONPATH": str(release.tree)}}

    def rows_of(url):
        with closing(dbapi.connect([url], reads="local")) as connection:
            return ascii(connection.execute("SELECT * FROM t").fetchall())

    with ExitStack() as cleanup:
        for at, release in enumerate(releases):
            serve = [sys.executable, "-m", "consensus.cli", "serve", "statemachines:Database"]
            serve += [f"--name=m{at}", f"--initial-cluster=m0={peers[0]},m1={peers[1]}"]
            serve += [f"--listen-peer-urls={peers[at]}", f"--listen-client-urls={clients[at]}"]
            member = cleanup.enter_context(subprocess.Popen(serve, **options(release)))
            cleanup.callback(member.kill)
        for release, url in itertools.product(releases, clients):
            program = [sys.executable, "-c", CLIENT, url]
            seen = subprocess.check_output(program, text=True, timeout=120, **options(release))
            wait_until_sync(lambda seen=seen: {*map(rows_of, clients)} == {seen.strip()}, 60)
