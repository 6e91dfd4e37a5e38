"""``raftyard log`` and ``read_log``."""

import json
import shutil
from datetime import date, timedelta
from pathlib import Path

import httpx
import pytest

from consensus import (
    ConfigError,
    LogFilter,
    Replica,
    SyncClient,
    Unsupported,
    read_log,
    with_options,
)
from consensus.launcher.ports import free_addresses
from statemachines import Counter
from tests.consensus.backup.conftest import files_of, run
from tests.consensus.backup.machines import Diary, Tape
from tests.disks import copy_running


def test_calls_are_listed_and_filtered(member, tmp_path):
    replica, diary, counter = member(Diary(), Counter())
    with replica:
        diary.write("one", date(2030, 1, 2))
        counter.add(5)
        for _ in range(2):
            with_options(diary, idempotency_key="k").write("twö")
        running = replica.read_log()
    directory = tmp_path / "a"
    before, logged = files_of(directory), read_log(directory)
    assert logged == running
    assert [(each.index, each.kind, each.name, each.repeats) for each in logged] == [
        (1, "call", "Diary.write", None),
        (2, "call", "Counter.add", None),
        (3, "call", "Diary.write", None),
        (4, "repeat", "Diary.write", 3),
    ]
    assert logged[0].arguments == {"text": "one", "day": "2030-01-02"}

    def listed(*options):
        lines = run("log", "--data-dir", directory, "--json", *options).stdout.splitlines()
        return [json.loads(line)["index"] for line in lines]

    later = (logged[-1].time + timedelta(milliseconds=1)).isoformat()
    assert listed("--start-index", 2, "--end-index", 3) == [2, 3]
    assert listed("--command", "Counter") == listed("--command", "add") == [2]
    assert listed("--command", "Diary.write", "--kind", "call", "-n", 1) == [3]
    assert listed("--contains", "twö") == [3, 4]
    assert listed("--since", later) == listed("--until", "2001-01-01") == listed("-n", 0) == []
    assert listed("--since", logged[0].time.isoformat(), "--until", later) == [1, 2, 3, 4]
    assert '[repeats 3] Diary.write {"' in run("log", "--data-dir", directory).stdout
    assert "is not a time" in run("log", "--since", "noon", "--data-dir", directory, code=1).stderr
    assert "not the data directory" in run("log", "--data-dir", tmp_path / "b", code=1).stderr
    assert files_of(directory) == before
    assert not (tmp_path / "b").exists()


def test_the_bytes_of_a_plain_machine(member, tmp_path):
    replica, tape = member(Tape())
    with replica:
        for command in (b"a b", b"\xffRY\x00"):
            tape.propose(command)
    assert [(each.kind, each.arguments) for each in read_log(tmp_path / "a")] == [
        ("data", {"text": "a b"}),
        ("data", {"base64": "/1JZAA=="}),
    ]


def test_a_torn_or_damaged_log_is_read_as_far_as_possible_and_not_repaired(member, tmp_path):
    replica, diary = member(Diary())
    with replica:
        for text in ("first", "second"):
            diary.write(text)
    (segment,) = (tmp_path / "a" / "wal").iterdir()
    intact = segment.read_bytes()
    for data, count in (
        (intact[:-9] + b"torn" + intact[-5:], 2),
        (intact.replace(b"second", b"SECOND"), 1),
    ):
        segment.write_bytes(data)
        before = files_of(tmp_path)
        done = run("log", "--data-dir", tmp_path / "a")
        assert len(done.stdout.splitlines()) == count
        assert ("is damaged" in done.stderr) == (count == 1)
        assert files_of(tmp_path) == before


def test_entries_that_may_be_uncommitted_are_marked_and_used_only_on_request(member, tmp_path):
    replica, diary = member(Diary(), election_timeout_ms=600_000)
    with replica:
        diary.write("acknowledged")
        crashed = copy_running(tmp_path / "a", tmp_path / "crashed")
    assert "[uncommitted]" in run("log", "--data-dir", crashed).stdout
    state = "state", "--data-dir", crashed, "--machine", f"{Diary.__module__}:Diary"
    done = run(*state)
    assert "acknowledged" not in done.stdout
    assert "--uncommitted" in done.stderr
    assert "--uncommitted" in run(*state, "--index", 1, code=1).stderr
    assert "acknowledged" in run(*state, "--uncommitted").stdout


def test_files_that_a_running_member_removes_do_not_fail_the_reading(member, tmp_path, monkeypatch):
    vanishing, copyfile = {tmp_path / "a" / name for name in ("a.tmp", "old")}, shutil.copyfile

    def copy_too_late(source, target, **options):
        if Path(source) in vanishing:
            Path(source).unlink()
        return copyfile(source, target, **options)

    monkeypatch.setattr(shutil, "copyfile", copy_too_late)
    replica, diary = member(Diary(), engine="pysyncobj")
    with replica:
        diary.write("one")
        for path in vanishing:
            path.touch()
        assert [each.name for each in read_log(tmp_path / "a")] == ["Diary.write"]
    assert not (tmp_path / "a" / "old").exists()


def test_a_client_reads_a_long_log_and_the_state(member):
    (address,) = free_addresses(1)
    replica, diary = member(Diary(), client_address=address)
    with replica, SyncClient(address, operation_timeout_s=60) as client:
        assert client.read_log() == []
        for number in range(120):
            diary.write(str(number))
        assert [each.arguments["text"] for each in client.read_log()] == diary.texts()
        shown = json.loads(run("state", "--endpoints", address, "--timeout", 60).stdout)
        assert len(shown["machines"]["Diary"]["pages"]) == shown["index"] == 120
        refused = httpx.post(f"http://{address}/log", json={"last": "x"}, trust_env=False)
        assert refused.status_code == 400
        assert "last must be a whole number" in refused.text


def test_unusable_requests():
    with pytest.raises(ConfigError, match="start_index"):
        LogFilter(start_index=-1)
    replica = Replica("127.0.0.1:1", engine="local")
    replica.replicate(Counter())
    with replica, pytest.raises(Unsupported, match="no log on disk"):
        replica.read_log()
