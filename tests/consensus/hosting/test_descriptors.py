"""A lack of file descriptors delays an embedded member, and does not halt it."""

import errno
import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from consensus import Replica, command
from consensus.errors import StorageError
from consensus.runtime.system import shortage
from consensus.runtime.system.shortage import is_shortage, lacks_descriptors
from tests.consensus.hosting.no_descriptors import no_descriptors
from tests.consensus.hosting.pairs import InMemory, InSqlite
from tests.consensus.hosting.without_descriptors import (
    EXPECTED,
    ROOT,
)
from tests.ports import reserved_addresses
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

LARGE = "x" * 600_000  # more than the first segment of the log holds


@pytest.mark.parametrize("kind", EXPECTED)
@pytest.mark.timeout(900)
def test_a_group_survives_a_shortage_at_each_place(tmp_path, kind):
    program = [sys.executable, "-m", "tests.consensus.hosting.without_descriptors"]
    ended = subprocess.run([*program, kind, tmp_path], cwd=ROOT, stdout=subprocess.PIPE, check=True)
    assert not json.loads(ended.stdout)["errors"]


def alone(directory, machine, address=None):
    replica = Replica(address or reserved_addresses(1)[0], (), directory, timeout_s=120)
    return replica, replica.replicate(machine)


@pytest.fixture
def waits(monkeypatch):
    """The paths for which a thread has paused."""
    paths, wait_after = [], shortage.wait_after

    def note(error, path):
        if has_waited := wait_after(error, path):
            paths.append(str(path))
        return has_waited

    monkeypatch.setattr(shortage, "wait_after", note)
    monkeypatch.setattr("consensus.machines.durable.wait_after", note)
    return paths


def test_a_stop_ends_the_waiting_of_its_own_member_only(tmp_path, waits):
    directories = {"a": tmp_path / "b" / "inside", "b": tmp_path / "b"}
    (a, on_a), (b, on_b) = (alone(each, InMemory()) for each in directories.values())

    def waits_for_log(name):
        return any(each.startswith(str(directories[name] / "wal")) for each in waits)

    with b, a, ThreadPoolExecutor() as pool:
        on_a.put("key", "small")
        on_b.put("key", "small")
        with no_descriptors():
            lost, delayed = (pool.submit(each.put, "key", LARGE) for each in (on_a, on_b))
            wait_until_sync(lambda: waits_for_log("a") and waits_for_log("b"), 60)
            wait_until_sync(lambda: "file descriptors" in str(b.report()), 60)
            a.stop()
            assert lost.exception()
            waits.clear()
            wait_until_sync(lambda: waits_for_log("b"), 60)
        delayed.result()
        assert on_b.get("key") == LARGE
    a, on_a = alone(directories["a"], InMemory(), a.name)
    with a:
        assert on_a.get("key") == "small"
    wait_until_sync(lambda: not lacks_descriptors(), 60)


class Doubling(InSqlite):
    @command
    def fill(self) -> None:
        rows = [(str(key), "x" * 1000) for key in range(300)]
        self.db.executemany("INSERT INTO pairs VALUES (?, ?)", rows)

    @command
    def double(self) -> None:
        """SQLite needs a temporary file for the savepoint of so many changed pages."""
        self.db.execute("UPDATE pairs SET value = value || value")


def test_a_command_that_needs_a_temporary_file_waits_and_is_applied_once(tmp_path, waits):
    replica, pairs = alone(tmp_path, Doubling())
    with replica, ThreadPoolExecutor() as pool:
        pairs.fill()
        with no_descriptors():
            doubled = pool.submit(pairs.double)
            wait_until_sync(lambda: doubled.done() or any("machines" in it for it in waits), 60)
            assert not doubled.done()
        doubled.result()
        assert pairs.get("0") == pairs.get("299") == "x" * 2000


def test_a_failed_write_is_never_taken_for_a_shortage():
    halt, write = StorageError("failed"), OSError(errno.EIO, "failed")
    halt.__cause__, write.__context__ = write, OSError(errno.EMFILE, "earlier")
    with no_descriptors():
        assert not is_shortage(halt)
        assert is_shortage(write.__context__)
