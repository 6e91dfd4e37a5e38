"""After a crash, a database can have commands that its member has not yet stored as committed."""

import contextlib
import shutil
import sqlite3

import pytest

from consensus import with_options
from consensus.engines.native.log_writer import LogWriter
from tests.drills.members import group  # noqa: F401
from tests.file_faults.machines import InSqlite

# ruff: noqa: F811

pytestmark = pytest.mark.slow


@pytest.fixture
def crashed(group, monkeypatch):
    """Return the group, stopped. Only the directory of ``c`` has the row "last"."""
    monkeypatch.setattr(LogWriter, "tick", lambda self: None)  # the crash comes before it is idle
    for name in "cba":
        group.run(name, members=group.listed("abc"), machine=InSqlite)
    group.notes["a"].add("first")
    group.stop()
    for name in "ab":
        shutil.copytree(group.directory / name, group.directory / f"old {name}")
    for name in "cba":
        group.run(name)
    group.notes["c"].add("last")
    for replica in group.values():
        replica._run(crash)
    group.stop()
    return group


async def crash(node):
    node.engine.crash()
    node.halt("a crash")


def test_a_lone_member_saves_a_serializable_backup(crashed):
    crashed.run("c")
    assert with_options(crashed.notes["c"], consistency="serializable").read() == ["first", "last"]
    backup = crashed.directory / "backup"
    crashed["c"].backup(backup, consistency="serializable")
    crashed.run("d", members=crashed.listed("d"), machine=InSqlite, restore=backup)
    assert crashed.notes["d"].read() == ["first", "last"]


def test_a_member_halts_instead_of_serving_a_row_that_the_group_has_lost(crashed):
    crashed.lose("a", "b")
    for name in "ab":
        (crashed.directory / f"old {name}").rename(crashed.directory / name)
        crashed.run(name)
    term = max(crashed[name].status().engine.term for name in "ab")
    while crashed["a"].status().engine.term <= term + 4:  # equal terms would hide the revert
        crashed["a"].transfer_leadership()
    for _ in range(10):
        crashed.notes["a"].add("after the revert")
    crashed.run("c")
    assert "c has committed entries that the leader lacks" in crashed.halt_reason("c")


def test_a_database_without_a_checkpoint_is_kept_if_its_log_is_damaged(crashed):
    directory = crashed.directory / "c"
    (directory / "checkpoint").unlink()
    (segment,) = (directory / "wal").iterdir()
    segment.write_bytes(segment.read_bytes().replace(b"first", b"FIRST"))
    crashed.run("c")
    (kept,) = directory.glob("machines/InSqlite.discarded/1/*.sqlite")
    with contextlib.closing(sqlite3.connect(kept)) as database:
        assert database.execute("SELECT row FROM rows").fetchall() == [("first",), ("last",)]
