"""The backup guide's formulas for the history hold for commands that arrive one at a time.

The real runs have a day of few commands, and log files that are smaller in proportion.
"""

import math
from pathlib import Path

import pytest

from consensus import MethodMachine, command
from consensus.backup.history import read_history
from consensus.storage import wal
from statemachines import SqliteMachine
from tests.waiting import wait_until_sync

PAGE = Path(__file__).parents[2] / "docs/library/BACKUP.md"
BLOCK_BYTES, FILE_BYTES = 4096, 64 * 2**20
DAY, SMALL_FILE_BYTES = 180, 40 * BLOCK_BYTES


def in_files(commands, size):
    return commands * math.ceil(size / BLOCK_BYTES) * BLOCK_BYTES


def plan_in_memory(commands, size, entries, log_bytes_max, file_bytes):
    """Return ``history_snapshots``, and the room for log files."""
    count = math.ceil(max(commands / (0.9 * entries), commands * size / (log_bytes_max / 3)))
    interval = min(entries, log_bytes_max / 3 / size)
    return count, in_files((count + 1) * interval, size) + 2 * file_bytes


def plan_on_disk(commands, size, file_bytes):
    count = 1 + math.ceil(in_files(commands, size) / file_bytes)
    return count, (count + 2) * file_bytes


def test_the_examples_follow_from_the_formulas():
    page = PAGE.read_text("utf-8")
    count, room = plan_in_memory(10**6, 200, 100_000, 64 * 2**20, FILE_BYTES)
    assert f"| {count}, with `snapshot_entries=100_000`" in page
    assert f"{count + 2} snapshots and {room / 1e9:.1f} GB of log files" in page
    count, room = plan_on_disk(10**6 * 25 / 24, 200, FILE_BYTES)
    assert f"| {count}, with hourly backups" in page
    assert f"room for {room / 1e9:.1f} GB of log files" in page


class InMemory(MethodMachine):
    @command
    def write(self, text: str) -> None:
        pass


class OnDisk(SqliteMachine):
    @command
    def write(self, text: str) -> None:
        pass


def log_bytes(directory):
    return len(list((directory / "wal").iterdir())) * SMALL_FILE_BYTES


async def pass_time(node):
    """At a steady rate, a snapshot that is due ends before the next command."""
    background = node.engine._member.background
    background.tick()
    background.start_due()
    await background.wait_compacted()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("machine", "size", "entries", "log_bytes_max"),
    [
        (InMemory, 200, 40, 2**26),
        (InMemory, 6000, 10_000, 600_000),
        (OnDisk, 200, 10, 2**26),
    ],
    ids=["in memory", "large commands", "on disk"],
)
def test_the_history_covers_a_day_and_takes_the_planned_room(
    replica_group, monkeypatch, machine, size, entries, log_bytes_max
):
    monkeypatch.setattr(wal, "SEGMENT_BYTES", SMALL_FILE_BYTES)
    monkeypatch.setattr(wal, "FIRST_SEGMENTS_BYTES", {})
    if machine is OnDisk:
        count, room = plan_on_disk(DAY, size, SMALL_FILE_BYTES)
    else:
        count, room = plan_in_memory(DAY, size, entries, log_bytes_max, SMALL_FILE_BYTES)
    options = {"snapshot_entries": entries, "log_bytes_max": log_bytes_max, "checking": False}
    group = replica_group(machine, size=1, history_snapshots=count, timeout_s=60, **options)
    notes, directory = group.proxy(machine), group.directory / "a"
    for _ in range(3 * DAY):
        notes.write("x" * (size - 100))  # the rest is the command's name and headers
        group.replicas["a"]._run(pass_time)
    if machine is OnDisk:
        group.replicas["a"].save_snapshot()
    if size == 200:  # the guide states the room only for its examples
        wait_until_sync(lambda: 0.7 * room <= log_bytes(directory) <= room, 60)
    group.stop(crash=True)
    history = read_history(directory)
    first = history.base_index if machine is OnDisk else history.snapshots[0].position.index
    assert DAY <= history.last_index - first <= 2 * DAY
