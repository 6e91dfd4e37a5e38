"""A data directory belongs to one member, and to one process at a time."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from consensus.errors import StorageError
from consensus.runtime.system.files import try_lock
from consensus.services.failures.notes import skip_entry
from consensus.storage.directory import DataDirectory
from consensus.storage.durable import is_locked

MINE = {"engine": "native", "version": 1, "cluster": "west", "member": "ann"}


def held(path: Path, **changes: object) -> DataDirectory:
    return DataDirectory(path, {**MINE, **changes}, data="*.wal")


def test_a_second_process_is_refused_with_the_id_of_the_first(tmp_path: Path) -> None:
    code = (
        "import sys, pathlib\n"
        "from consensus.storage.directory import DataDirectory\n"
        f"DataDirectory(pathlib.Path(sys.argv[1]), {MINE!r}, data='*.wal')\n"
        "print('held', flush=True)\n"
        "sys.stdin.read()\n"
    )
    holder = subprocess.Popen(
        [sys.executable, "-c", code, str(tmp_path)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    try:
        assert holder.stdout is not None
        assert holder.stdout.readline() == "held\n"
        with pytest.raises(StorageError, match=f"in use by process {holder.pid}; stop it, or give"):
            held(tmp_path)
    finally:
        holder.kill()
        holder.communicate()
    held(tmp_path).close()


@pytest.mark.skipif(sys.platform == "win32", reason="Windows cannot lock a directory")
def test_a_deleted_lock_file_admits_nobody(tmp_path: Path) -> None:
    with contextlib.closing(held(tmp_path)):
        (tmp_path / "lock").unlink()
        assert is_locked(tmp_path / "lock")
        with pytest.raises(StorageError, match="which is this one"):
            held(tmp_path)
        with pytest.raises(StorageError, match="is in use"):
            skip_entry(tmp_path, 1, force=True)
    assert not is_locked(tmp_path / "lock")
    held(tmp_path).close()


def test_the_file_is_locked_where_the_directory_cannot_be(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("consensus.storage.durable.lock_directory", lambda *_, **__: None)
    with contextlib.closing(held(tmp_path)), pytest.raises(StorageError, match="is in use"):
        held(tmp_path)
    held(tmp_path).close()


@pytest.mark.parametrize(
    ("content", "owner"),
    [
        ("", "another process;"),
        ("1\n", "process 1;"),
        (f"{1:<31}\nshop-2 pid:[7]\n", "process 1 of another container or host, named shop-2;"),
    ],
)
def test_the_refusal_names_the_place_of_the_process(tmp_path: Path, content, owner) -> None:
    (tmp_path / "lock").write_text(content)
    with (tmp_path / "lock").open() as lock:
        try_lock(lock.fileno())
        with pytest.raises(StorageError, match=f"in use by {owner}"):
            held(tmp_path)
    held(tmp_path).close()


def test_a_closed_directory_can_be_locked_again(tmp_path: Path) -> None:
    first = held(tmp_path)
    with pytest.raises(StorageError, match=f"in use by process {os.getpid()}, which is this one"):
        held(tmp_path)
    first.close()
    first.close()
    held(tmp_path).close()


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        (
            {"member": "bob"},
            "belongs to another member: its member is 'ann', this member's is 'bob'",
        ),
        ({"cluster": "east"}, "belongs to another cluster: its cluster is 'west'"),
        ({"version": 2}, "has format version 1; this program reads version 2"),
        ({"engine": "other"}, "was written by the native engine; this is the other engine"),
    ],
)
def test_data_of_another_member_are_refused(
    tmp_path: Path, changes: dict[str, object], said: str
) -> None:
    held(tmp_path).close()
    before = (tmp_path / "identity.json").read_text()
    with pytest.raises(StorageError, match=said):
        held(tmp_path, **changes)
    assert (tmp_path / "identity.json").read_text() == before
    held(tmp_path).close()


def test_a_log_without_an_identity_is_refused(tmp_path: Path) -> None:
    (tmp_path / "1.wal").touch()
    with pytest.raises(StorageError, match=r"identity\.json is missing beside a log") as error:
        held(tmp_path)
    assert "remove this member from the group and add it again" in str(error.value)
    assert "start empty" not in str(error.value), "it would have forgotten its promises"


@pytest.mark.parametrize("text", ["", "{", "[]", '{"incarnation": "x"}'])
def test_an_identity_that_cannot_be_read_is_refused(tmp_path: Path, text: str) -> None:
    (tmp_path / "identity.json").write_text(text)
    with pytest.raises(StorageError, match=r"identity\.json cannot be read"):
        held(tmp_path)


def test_a_path_that_is_a_file_is_refused(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(StorageError, match="cannot be used"):
        held(tmp_path / "file")


def test_incarnations_increase_even_if_the_clock_goes_back(tmp_path: Path) -> None:
    given: list[int] = []
    for at_least in (1_000, 1_000, 5, 2_000, 7):
        directory = held(tmp_path)
        assert directory.incarnation == (given[-1] if given else 0)
        given.append(directory.next_incarnation(at_least))
        directory.close()
    assert given == [1_000, 1_001, 1_002, 2_000, 2_001]
    assert json.loads((tmp_path / "identity.json").read_text())["member"] == "ann"


def test_a_crash_while_the_identity_is_written_leaves_the_old_one(tmp_path: Path) -> None:
    directory = held(tmp_path)
    directory.next_incarnation(10)
    directory.close()
    (tmp_path / "identity.json.tmp").write_text('{"half')
    directory = held(tmp_path)
    assert directory.incarnation == 10
    directory.close()


def test_a_new_directory_is_private_and_its_name_is_synced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced: list[Path] = []
    monkeypatch.setattr("consensus.storage.durable.sync_directory", synced.append)
    held(tmp_path / "new" / "ann").close()
    assert {tmp_path, tmp_path / "new"} <= set(synced)
    assert (tmp_path / "new" / "ann").stat().st_mode & 0o077 == 0
    synced.clear()
    (tmp_path / "given").mkdir()
    held(tmp_path / "given").close()
    assert tmp_path in synced
