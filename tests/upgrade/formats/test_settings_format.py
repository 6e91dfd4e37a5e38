"""Stored data open that have a connection's pragmas in the log, and a ``defaultdict(Table)``.

``python -m tests.upgrade.formats.test_settings_format FILE.tar.xz`` writes such a sample.
"""

import contextlib
import shutil
import subprocess
import sys
import tempfile
from collections import defaultdict
from pathlib import Path

from consensus import MethodMachine, Replica, Table, command, query, read_log
from consensus.launcher.ports import free_addresses
from statemachines import Database
from statemachines.sqlite import dbapi

SAMPLE = Path(__file__).parents[1] / "stored" / "sql-settings-1.tar.xz"
COUNTDOWN = """CREATE TRIGGER countdown AFTER INSERT ON t WHEN new.n > 1
               BEGIN INSERT INTO t VALUES (new.n - 1); END"""


class Shelves(MethodMachine):
    def __init__(self):
        self.shelves = defaultdict(Table)

    @command
    def put(self, shelf, item):
        self.shelves[shelf][item] = 1

    @query
    def items(self):
        return {name: list(table) for name, table in self.shelves.items()}


@contextlib.contextmanager
def opened(directory, machine):
    replica = Replica("a", {"a": free_addresses(1)[0]}, directory)
    proxy = replica.replicate(machine)
    with replica:
        yield proxy


def test_a_logged_statement_runs_with_its_settings(tmp_path):
    subprocess.run(["tar", "-xf", SAMPLE, "-C", tmp_path], check=True)
    assert "recursive_triggers" in "".join(map(str, read_log(tmp_path / "sql")))
    with opened(tmp_path / "sql", Database()) as database:
        assert database.query("SELECT n FROM t ORDER BY n") == [(1,), (2,), (3,), (4,)]


def test_a_stored_defaultdict_creates_tables(tmp_path):
    subprocess.run(["tar", "-xf", SAMPLE, "-C", tmp_path], check=True)
    with opened(tmp_path / "tables", Shelves()) as shelves:
        shelves.put("low", "rice")
        assert shelves.items() == {"top": ["tea"], "low": ["rice"]}


def write_sample(path):
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        with opened(directory / "tables", Shelves()) as shelves:
            shelves.put("top", "tea")
        with opened(directory / "sql", Database()) as database:
            database.execute("CREATE TABLE t (n)")
            database.execute(COUNTDOWN)
            with contextlib.closing(dbapi.connect(database)) as connection, connection:
                connection.execute("PRAGMA recursive_triggers = ON")
                connection.execute("INSERT INTO t VALUES (4)")
        # Without these files, a start applies the whole log.
        shutil.rmtree(directory / "sql" / "machines")
        (directory / "sql" / "checkpoint").unlink()
        subprocess.run(["tar", "-cSJf", Path(path).absolute(), "-C", directory, "."], check=True)


if __name__ == "__main__":
    write_sample(sys.argv[1])
