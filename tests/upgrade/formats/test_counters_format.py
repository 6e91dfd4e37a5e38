"""A log opens whose statements have the counters of a connection of the SQL driver.

``python -m tests.upgrade.formats.test_counters_format FILE.tar.xz`` writes such a sample.
"""

import contextlib
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from consensus import Replica
from consensus.launcher.ports import free_addresses
from statemachines import Database
from statemachines.sqlite import dbapi

SAMPLE = Path(__file__).parents[1] / "stored" / "sql-counters-1.tar.xz"
SCRIPT = """
    CREATE TABLE t (id, count, total);
    INSERT INTO t (rowid) VALUES (6), (7);
    INSERT INTO t VALUES (last_insert_rowid(), changes(), total_changes());
    BEGIN;
    INSERT INTO t VALUES (last_insert_rowid(), changes(), total_changes());
    COMMIT;
"""


def test_a_logged_statement_runs_with_its_counters(tmp_path):
    subprocess.run(["tar", "-xf", SAMPLE, "-C", tmp_path], check=True)
    replica = Replica("a", {"a": free_addresses(1)[0]}, tmp_path)
    database = replica.replicate(Database())
    with replica:
        assert database.query("SELECT * FROM t WHERE rowid > 7") == [(7, 2, 2), (8, 1, 3)]


def write_sample(path):
    with tempfile.TemporaryDirectory() as directory:
        replica = Replica("a", {"a": free_addresses(1)[0]}, directory)
        replica.replicate(Database())
        with replica, contextlib.closing(dbapi.connect(replica, autocommit=True)) as connection:
            connection.executescript(SCRIPT)
        # Without these files, a start applies the whole log.
        shutil.rmtree(Path(directory, "machines"))
        Path(directory, "checkpoint").unlink()
        subprocess.run(["tar", "-cSJf", Path(path).absolute(), "-C", directory, "."], check=True)


if __name__ == "__main__":
    write_sample(sys.argv[1])
