"""``Replay``, ``raftyard backup extract``, and the history that members keep for them."""

import bdb
import json
import shutil
import threading

import pytest

from consensus import (
    CommandFailed,
    ConfigError,
    LogFilter,
    MachineSet,
    Refused,
    Replay,
    StorageError,
    read_log,
)
from consensus.backup.history import read_history
from statemachines import Counter
from tests.consensus.backup.conftest import files_of, run
from tests.consensus.backup.machines import THREADS, Diary, LoudDiary, Tape
from tests.consensus.services.failures.conftest import members as members
from tests.consensus.services.failures.machines import WEAK, Shelf, Table, on_member
from tests.disks import copy_running
from tests.waiting import wait_until_sync

DIARY = f"{Diary.__module__}:Diary"


@pytest.fixture
def written(member, tmp_path):
    """A stopped member's directory, and the pages of its diary."""
    replica, diary = member(Diary())
    with replica:
        for text in "abcd":
            diary.write(text)
        with pytest.raises(Refused):
            diary.write("")
        return tmp_path / "a", diary.read()


def test_each_past_state_is_that_of_the_member(written):
    directory, pages = written
    before = files_of(directory)
    with Replay(Diary(), directory, index=0) as replay:
        assert (replay.index, replay.last_index, replay.peek().arguments["text"]) == (0, 5, "a")
        seen = [(each.index, replay.result, replay.machine.read()) for each in replay]
        assert replay.step() is None
    assert seen[:4] == [(index, index, pages[:index]) for index in (1, 2, 3, 4)]
    assert seen[4] == (5, {"refused": "no text"}, pages)
    assert [threading.current_thread()] == THREADS
    with Replay(Diary(), directory, time=pages[1][2]) as replay:
        assert replay.machine.pages == [each for each in pages if each[2] <= pages[1][2]]
    with Replay(Diary(), directory, skip=[2]) as replay:
        assert replay.machine.pages == [pages[0], *pages[2:]]
    assert files_of(directory) == before


def test_timers_run_where_the_log_has_them_and_nowhere_else(member, tmp_path):
    replica, diary = member(Diary())
    with replica:
        diary.write_later("far", 3600)
        diary.write_later("soon", 0)
        wait_until_sync(diary.texts, 60)
        pages = diary.read()
        assert 'raftyard_timers_pending{machine="Diary"} 1.0' in replica.metrics()
    (run_at,) = (each.index for each in read_log(tmp_path / "a") if each.kind == "timer")
    before = files_of(tmp_path / "a")
    with Replay(Diary(), tmp_path / "a", index=run_at - 1) as replay:
        replay.save(tmp_path / "backup")
        assert replay.machine.pages == []
        timer = replay.step()
        assert (timer.kind, timer.name, timer.arguments["text"]) == ("timer", "Diary.write", "soon")
        assert replay.machine.pages == pages
    assert files_of(tmp_path / "a") == before
    replica, diary = member(Diary(), name="b", restore=tmp_path / "backup")
    with replica:
        wait_until_sync(lambda: diary.texts() == ["soon"], 60)


@pytest.mark.slow
def test_a_migration_runs_at_the_index_of_its_activation(written, member):
    (replica,) = member()
    diary = replica.replicate(LoudDiary(), "Diary")
    with replica:
        wait_until_sync(lambda: diary.texts() == [*"ABCD"], 60)
    (activation,) = read_log(written[0], LogFilter(kind="version"))
    with Replay(LoudDiary(), written[0], index=0) as replay:
        replay.run_to(activation.index - 1)
        assert replay.machine.texts() == [*"abcd"]
        replay.step()
        assert replay.machine.texts() == [*"ABCD"]


async def test_a_replay_in_a_running_event_loop(member, tmp_path):
    replica, diary = member(Diary())
    async with replica:
        await diary.write.aio("a")
        await replica.backup.aio(tmp_path / "backup")
    with Replay(Diary(), backup=tmp_path / "backup") as replay:
        assert replay.machine.texts() == ["a"]


def test_a_changed_state_is_saved_and_restored(written, member, tmp_path):
    with Replay(Diary(), written[0], index=2) as replay:
        del replay.machine.pages[0]
        assert replay.apply(Diary.encode("write", text="new")) == 2
        assert replay.peek() is None
        with pytest.raises(CommandFailed, match="no such page"):
            replay.apply(Diary.encode("tear_out", number=9))
        assert replay.save(tmp_path / "backup").index == 4
    replica, diary = member(Diary(), name="b", restore=tmp_path / "backup")
    with replica:
        diary.write("later")
        assert diary.texts() == ["b", "new", "later"]
    with Replay(Diary(), tmp_path / "b", index=4) as replay:
        assert replay.machine.texts() == ["b", "new"]
    with pytest.raises(ConfigError, match="from index 4 to"):
        Replay(Diary(), tmp_path / "b", index=3)


def test_mistakes_are_refused_with_what_is_available(written, member, tmp_path):
    directory, file = written[0], tmp_path / "backup"
    extract = "backup", "extract", file, "--data-dir", directory
    for options, message in (
        (["--index", 6, "--machine", DIARY], "from index 0 to 5"),
        (["--index", 6], "index 6 is not available"),
        (["--index", 2], "--machine MODULE:MACHINE"),
        (["--skip", 9, "--machine", DIARY], "not in the log"),
        (["--machine", "statemachines:Counter"], "Diary"),
    ):
        assert message in run(*extract, *options, code=1).stderr
    assert not file.exists()
    assert "(index 5," in run(*extract).stdout
    with pytest.raises(ConfigError, match="before the backup"):
        Replay(Diary(), directory, backup=file, index=2)
    with pytest.raises(ConfigError, match="only the index 5"):
        Replay(Diary(), backup=file, index=6)
    replica, diary = member(used := Diary(), name="other")
    with replica:
        for text in "uvwxyz":
            diary.write(text)
    with pytest.raises(ConfigError, match="does not continue"):
        Replay(Diary(), tmp_path / "other", backup=file)
    with pytest.raises(ConfigError, match="create a new one"):
        Replay(used, directory)


def test_a_damaged_snapshot_is_refused_and_earlier_states_remain(written):
    (snapshot,) = (written[0] / "snap").iterdir()
    snapshot.write_bytes(snapshot.read_bytes().replace(b'"pages"', b'"cages"'))
    with Replay(Diary(), written[0]) as replay:
        assert replay.machine.pages == written[1]
    assert "checksum" in run("state", "--data-dir", written[0], code=1).stderr


def test_quitting_the_debugger_ends_the_replay(written, monkeypatch):
    def quit_debugger():
        raise bdb.BdbQuit

    with Replay(Diary(), written[0], index=1) as replay:
        monkeypatch.setattr("consensus.context.now", quit_debugger)
        with pytest.raises(bdb.BdbQuit):
            replay.step()


@pytest.mark.parametrize("engine", ["native", pytest.param("pysyncobj", marks=pytest.mark.slow)])
def test_a_plain_machine(member, tmp_path, engine):
    replica, tape = member(Tape(), engine=engine)
    with replica:
        for command in (b"[1", b"]", b"x"):
            tape.propose(command)
        if engine == "pysyncobj":  # a clean stop replaces its log with a snapshot
            replica._started().read(lambda runner: runner.node.halt("the test has crashed it"))
    before, machine = files_of(tmp_path), f"{Tape.__module__}:Tape"
    shown = run("state", "--data-dir", tmp_path / "a", "--machine", machine, "--index", 2).stdout
    assert json.loads(shown)["machines"] == {"Tape": [1]}
    assert files_of(tmp_path) == before


def first_state(directory):
    return int(
        run("backup", "extract", "--data-dir", directory).stdout.split("index ")[1].split()[0]
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kept", "snapshots"), [(0, [63]), (1, [40, 60, 63]), (2, [20, 40, 60, 63])]
)
def test_restarts_neither_erase_the_history_nor_let_it_grow(member, tmp_path, kept, snapshots):
    for count in (20, 20, 20, 1, 1, 1):
        replica, diary = member(Diary(), snapshot_entries=22, history_snapshots=kept)
        with replica:
            for _ in range(count):
                diary.write("x" * 30_000)
    history = read_history(tmp_path / "a")
    assert [each.position.index for each in history.snapshots] == snapshots
    assert 0 < history.base_index <= snapshots[0], "the first segment was removed"
    assert first_state(tmp_path / "a") == snapshots[0]
    with Replay(Diary(), tmp_path / "a", index=snapshots[0]) as replay:
        replay.run_to(63)
        assert len(replay.machine.pages) == 63


@pytest.mark.slow
def test_sqlite_beside_a_machine_in_memory(member, tmp_path):
    def machines():
        return MachineSet(Table=Table(), Counter=Counter())

    directory, early = tmp_path / "a", tmp_path / "early"
    replica, table, counter = member(Table(), Counter(), snapshot_entries=5, history_snapshots=0)
    with replica:
        table.add("first")
        with Replay(machines(), directory, uncommitted=True) as replay:
            assert replay.machine.machines["Table"].read() == ["first"]
        for number in range(30):
            table.add(f"{number:30000}")
        index = replica.backup(early).index
    replica, table, counter = member(Table(), Counter(), snapshot_entries=5, history_snapshots=0)
    with replica:
        table.add("kept")
        counter.add(7)
        replica.save_snapshot()
        table.add("wrong")
        copy_running(directory, tmp_path / "crashed")
    shutil.rmtree(directory / "snap")  # before its first checkpoint a member may write a snapshot
    before = files_of(directory)
    named = "--machine", f"{Table.__module__}:Table", "--machine", "statemachines:Counter"

    def last_item(*options, directory=directory):
        shown = json.loads(run("state", "--data-dir", directory, *named, *options).stdout)
        assert "7" in json.dumps(shown["machines"]["Counter"])
        return shown["machines"]["Table"]["tables"]["items"][-1]["item"]

    assert last_item() == last_item(directory=tmp_path / "crashed") == "wrong"
    with pytest.raises(ConfigError, match="Begin with a backup"):
        Replay(machines(), directory, index=index + 2)
    assert last_item("--from-backup", early, "--index", index + 2) == "kept"
    with Replay(machines(), directory) as replay:
        replay.apply(Table.encode("add", item="added"), "Table")
        replay.save(tmp_path / "changed")
    assert files_of(directory) == before
    replica, table, counter = member(Table(), Counter(), name="b", restore=tmp_path / "changed")
    with replica:
        assert (table.read()[-2:], counter.read()) == (["wrong", "added"], 7)
    with pytest.raises(StorageError, match="Counter"):
        Replay(Table(), directory)


@pytest.mark.slow
def test_a_failed_and_a_skipped_command_are_replayed_as_the_group_decided(members):
    group = members(Shelf, size=1)
    directory = group["a"].directory
    WEAK["a"] = 2
    with pytest.raises(MemoryError):
        group.proxies["a"].add_many(5)
    skipped = group["a"].status().applied_index + 1
    group.proxies["a"].add("skipped")
    group.proxies["a"].add("last")
    group.stop()
    shutil.rmtree(directory / "snap")
    run("skip", skipped, "--data-dir", directory, "--force")
    group.start()
    group["a"].wait_ready()
    assert group.states() == [[0, 1, "last"]]
    group.stop()
    logged = read_log(directory)
    assert [each.verdict for each in logged if each.kind == "call"] == ["failed", "skipped", None]
    assert {each.arguments["outcome"] for each in logged if each.kind == "vote"} >= {"failed"}
    with Replay(on_member(Shelf, "a"), directory, index=0) as replay:
        assert [*replay] == logged
        assert replay.machine.items == [0, 1, "last"]
    machine = f"{Shelf.__module__}:Shelf"
    done = run("state", "--data-dir", directory, "--machine", machine, "--index", 1, code=1)
    assert "--skip 1" in done.stderr, "with more memory the command has another effect"
