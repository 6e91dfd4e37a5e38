"""A repair does what it says: with tables, corrected code, events and stepped clocks."""

import json
from dataclasses import dataclass

import pytest

from consensus import (
    LogFilter,
    MethodMachine,
    Replay,
    Table,
    command,
    context,
    query,
)
from consensus.backup.entries import time_of
from consensus.backup.history import StoredHistory, StoredState
from consensus.backup.replay import index_at
from consensus.machines.adapter import adapter_of
from consensus.runtime.releases import NEWEST_RELEASE, RELEASE_0_3
from consensus.services.time.schedule import encode_command
from consensus.types import Entry, Position
from statemachines import subscribe
from tests.consensus.backup.conftest import run

HOUR_MS = 3_600_000


@dataclass
class Item:
    count: int


class Stock(MethodMachine, label=""):
    def __init__(self):
        self.items = Table()
        self.shelves = {"top": Table()}

    @command(renamed_from="add")
    def restock(self, name: str, count: int) -> None:
        self.items[name], self.shelves["top"][name] = Item(count), Item(count)
        context.emit(count)

    @query
    def counts(self) -> dict:
        return {name: item.count for name, item in self.items.items()}


class CorrectedStock(Stock, renamed_from="Stock"):
    @command(renamed_from="add")
    def restock(self, name: str, count: int) -> None:
        self.items[name] = Item(10 * count)


@pytest.fixture
def stocked(member, tmp_path):
    """The directory of a member that has stopped cleanly after two commands."""
    replica, stock = member(Stock())
    with replica:
        stock.restock("tea", 1)
        stock.restock("rum", 2)
    return tmp_path / "a"


@pytest.mark.parametrize("index", [1, 2], ids=["after commands", "from a snapshot"])
def test_changes_of_rows_are_saved(stocked, tmp_path, index):
    with Replay(Stock(), stocked, index=index) as replay:
        stock = replay.machine
        stock.items["tea"].count = 7
        replay.run_to(2)
        replay.save(tmp_path / "first")
        stock.shelves["top"]["tea"].count = 8
        stock.items["gin"] = Item(9)
        del stock.items["rum"]
        replay.save(tmp_path / "second")
    with Replay(Stock(), backup=tmp_path / "second") as replay:
        assert replay.machine.counts() == {"gin": 9, "tea": 7}
        assert replay.machine.shelves["top"]["tea"] == Item(8)


def test_extract_says_which_commands_have_run_with_corrected_code(stocked, tmp_path):
    def extract(*options):
        machine, file = f"{__name__}:CorrectedStock", tmp_path / "out"
        done = run("backup", "extract", file, "--data-dir", stocked, "--machine", machine, *options)
        with Replay(CorrectedStock(), backup=file) as replay:
            return done.output, replay.machine.counts()

    said, counts = extract()
    assert "no command up to that index has run again" in said
    assert counts == {"rum": 2, "tea": 1}
    said, counts = extract("--rerun-from", 1)
    assert "the commands 1 to 2 have run with this code" in said
    assert counts == {"rum": 20, "tea": 10}
    done = run(
        "backup", "extract", tmp_path / "x", "--data-dir", stocked, "--rerun-from", 1, code=2
    )
    assert "--machine" in done.output


def test_a_replay_follows_the_activation_also_if_its_command_is_skipped(stocked, tmp_path):
    with Replay(Stock(), stocked, index=0, skip=[1]) as replay:
        time = adapter_of(replay.machine).time
        assert time.release == RELEASE_0_3
        replay.run_to(2)
        assert (time.release, replay.machine.counts()) == (NEWEST_RELEASE, {"rum": 2})
        replay.save(tmp_path / "repaired")
    with Replay(Stock(), backup=tmp_path / "repaired") as replay:
        assert adapter_of(replay.machine).time.release == NEWEST_RELEASE


def test_the_log_names_the_oldest_name_of_a_renamed_command(stocked):
    assert "Stock.add" in run("log", "--data-dir", stocked, "--command", "restock").output
    assert "warning" not in run("log", "--data-dir", stocked, "--command", "add").output


@pytest.mark.slow
def test_the_event_of_a_replacing_command_has_a_new_id(member, tmp_path):
    def handled(stock):
        return {each.value: each.id for each in subscribe(stock, name="bank", idle_s=0.3)}

    replica, stock = member(Stock())
    with replica:
        stock.restock("tea", 1)
        ids = handled(stock)
        stock.restock("tea", 2)
        ids |= handled(stock)
        (wrong,) = replica.read_log(LogFilter(command="add", last=1))
    with Replay(Stock(), tmp_path / "a", index=wrong.index - 1) as replay:
        replay.apply(Stock.encode("restock", name="tea", count=3))
        replay.save(tmp_path / "repaired")
    replica, stock = member(Stock(), name="b", restore=tmp_path / "repaired")
    with replica:
        ids |= handled(stock)
    assert len(set(ids.values())) == 3


def test_times_follow_steps_of_the_clock(tmp_path):
    call = Stock.encode("restock", name="tea", count=1)
    forward = encode_command("set_offset", offset_ms=8 * HOUR_MS, back=False)
    back = encode_command("set_offset", offset_ms=HOUR_MS, back=True)
    commands = [call, forward, call, call, back, call]
    entries = [Entry(1, at, 1000 * at, each) for at, each in enumerate(commands, 1)]
    history = StoredHistory(tmp_path, 0, entries, len(entries), [])
    assert index_at(history, time_of(8 * HOUR_MS + 3500)) == 3
    assert index_at(history, time_of(2 * HOUR_MS)) == 1
    late = LogFilter(since=time_of(8 * HOUR_MS), kind="call").select(history)
    assert [each.index for each in late] == [3, 4]
    assert late[0].time == time_of(8 * HOUR_MS + 3000)


def test_times_include_a_step_that_has_left_the_log(stocked, tmp_path):
    with Replay(Stock(), stocked) as replay:
        replay._node.group.machine.time.offset_ms = HOUR_MS
        chunks = list(replay._node.group.machine.snapshot().chunks())
    snapshot = StoredState(Position(2, 1, 1000), chunks.__iter__)
    entry = Entry(1, 3, 2000, json.dumps({"method": "add", "args": {}}).encode())
    (logged,) = LogFilter().select(StoredHistory(tmp_path, 2, [entry], 3, [snapshot]))
    assert logged.time == time_of(HOUR_MS + 2000)
