"""The versions of SQLite and Python that have computed a database's indexes.

``index-versions-0`` has no such record. Release 0.12.0 wrote it with SQLite 3.40.1, which rounds
2.675 up, and converts a float to text with 15 digits. ``index-versions-1`` has the record, and is
from SQLite 3.54.1. Each archive has a data directory and a backup.

``python test_index_versions_format.py FILE.tar.xz`` writes such a sample.
"""

import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from consensus import Replica
from consensus.launcher.ports import free_addresses
from statemachines import Database

STORED = Path(__file__).parents[1] / "stored"
PRICES = [2.675, 1.005, 0.1 + 0.2, 2.5]
SCHEMA = [
    "CREATE TABLE items (price REAL, label AS (price || ''))",
    "CREATE INDEX by_cents ON items (round(price, 2))",
    "CREATE INDEX by_label ON items (label)",
    "CREATE INDEX cheap ON items (price) WHERE round(price, 2) <= 1",
]


def member(directory, **options):
    replica = Replica("a", {"a": free_addresses(1)[0]}, directory, **options)
    return replica, replica.replicate(Database())


@pytest.mark.parametrize("sample", ["index-versions-0", "index-versions-1"])
@pytest.mark.parametrize("restores", [False, True])
def test_each_index_finds_its_rows(tmp_path, sample, restores):
    subprocess.run(["tar", "-xf", STORED / f"{sample}.tar.xz", "-C", tmp_path], check=True)
    if restores:
        replica, database = member(tmp_path / "new", restore=tmp_path / "backup")
    else:
        replica, database = member(tmp_path / "data")
    with replica:
        for price in PRICES:
            for condition in "round(price, 2) = round(?, 2)", "label = ? || ''":
                found = database.query(f"SELECT price FROM items WHERE {condition}", [price])
                assert found == [(price,)]
        assert database.query("PRAGMA integrity_check") == [("ok",)]


def write_sample(path):
    with tempfile.TemporaryDirectory() as directory:
        replica, database = member(Path(directory, "data"))
        with replica:
            for sql in SCHEMA:
                database.execute(sql)
            for price in PRICES:
                database.execute("INSERT INTO items VALUES (?)", [price])
            replica.backup(Path(directory, "backup"))
        subprocess.run(["tar", "-cSJf", Path(path).absolute(), "-C", directory, "."], check=True)


if __name__ == "__main__":
    write_sample(sys.argv[1])
