"""The cost of a command, and of an idle hour, does not depend on the age of the group.

Each test ages a group while its live data stays the same, and compares it with a new group. The
retention limits are scaled down, and the time is that of the test clock.
"""

import asyncio
import threading
from pathlib import Path
from typing import NamedTuple

import pytest

from consensus import Client, MethodMachine, Table, command, context, proxy, with_options
from consensus.engines.native import driver
from consensus.member import attachment, checkpoint_rule
from consensus.services.checks.monitor import Monitor
from consensus.services.deduplication import records
from consensus.services.events import history
from consensus.testing import ReplicaGroup
from statemachines import Locks, SqliteMachine
from tests.logs import capture_logs

COUNTERS = Path("/proc/self/io")
pytestmark = [pytest.mark.slow, pytest.mark.skipif(not COUNTERS.exists(), reason="needs Linux")]

HOUR_S, DAY_S = 3600, 86_400
KEYS, EVENTS, GATHERED, RETIRED = 600, 2400, 300, 40
COMMANDS, RENEWALS = 100, 60
QUIET_BYTES_PER_S = 200


class InMemory(MethodMachine):
    def __init__(self) -> None:
        self.rows = {}

    @command
    def put(self, key: int, events: int = 0) -> None:
        self._store(key % 10, f"{key:0100}")
        for number in range(events):
            context.emit(f"{number:0100}")

    def _store(self, key, value):
        self.rows[key] = value


class InTable(InMemory):
    def __init__(self) -> None:
        self.rows = Table()


class InSqlite(SqliteMachine):
    migrations = ("CREATE TABLE rows (key INTEGER PRIMARY KEY, value TEXT)",)

    @command
    def put(self, key: int, events: int = 0) -> None:
        self.db.execute("REPLACE INTO rows VALUES (?, ?)", (key % 10, f"{key:0100}"))
        for number in range(events):
            context.emit(f"{number:0100}")


class Costs(NamedTuple):
    command_bytes: float
    idle_hour_bytes: int
    record_bytes: int
    log_lines: int
    singletons: list[str]


def written():
    """Return the bytes that this process has passed to the system's write calls."""
    return int(COUNTERS.read_text().split("wchar:")[1].split()[0])


def record_bytes(group):
    async def size(node):
        return sum(map(len, node.group.call_service.state.snapshot().chunks()))

    return group.replicas["a"]._run(size)


def run_singleton(locks, name):
    token = locks.acquire(name, "owner", 200_000)["token"]
    locks.finish_run(name, token, "owner")
    return token


async def run_script(group, machine):
    async with Client([group.client_address("a")]) as client:
        rows = proxy(client, machine, timeout_s=60)
        await asyncio.gather(*(rows.put.aio(key) for key in range(GATHERED)))


async def call_with_keys(rows, season):
    callers = (with_options(rows, idempotency_key=f"{season} {key}") for key in range(KEYS))
    await asyncio.gather(*(each.put.aio(1, EVENTS // KEYS) for each in callers))


def age(group, machine, season):
    """Fill the retention limits, and leave behind what scripts and retired tasks leave."""
    locks = group.proxy(Locks)
    asyncio.run(call_with_keys(group.proxy(machine), season))
    for number in range(RETIRED):
        name = f"retired {season} {number}"
        locks.release(name, run_singleton(locks, name))
    for _ in range(3):
        asyncio.run(run_script(group, machine))
        group.advance(11 * DAY_S)
    group.restart(crash=bool(season % 2))


class Passes:
    """Counts how often a member has considered a checkpoint. In reality, that is twice a second."""

    def __init__(self, patch, is_durable):
        self._count, self._is_durable = threading.Semaphore(0), is_durable
        ask_machines = Monitor.ask_machines
        patch.setattr(Monitor, "ask_machines", lambda it: (ask_machines(it), self._count.release()))

    def wait(self):
        """Wait for a whole pass that begins after this call."""
        while self._count.acquire(blocking=False):
            pass
        for _ in range(2 if self._is_durable else 0):
            assert self._count.acquire(timeout=60)


def measure(group, machine, passes):
    rows, locks = group.proxy(machine), group.proxy(Locks, member="a")
    with capture_logs() as lines:
        group.restart()
        token = run_singleton(locks, "live")
        before = written()
        for key in range(COMMANDS):
            rows.put(key)
            group.clock.advance(0.5)
            passes.wait()
        after_commands = written()
        for _ in range(RENEWALS):
            group.clock.advance(HOUR_S / RENEWALS)
            locks.renew("live", token)
            passes.wait()
        after_hour = written()
    metrics = group.replicas["a"].metrics().splitlines()
    locks.release("live", token)
    return Costs(
        (after_commands - before) / COMMANDS,
        after_hour - after_commands,
        record_bytes(group),
        len(lines),
        [line.split('"')[3] for line in metrics if line.startswith("raftyard_singleton_age")],
    )


@pytest.fixture(scope="module", params=[InMemory, InTable, InSqlite])
def costs(request):
    """The costs of one group when it is new, when its limits have filled, and when it is old."""
    machine = request.param
    options = {"size": 1, "ports": True, "checking": False, "snapshot_entries": 50, "timeout_s": 60}
    group = ReplicaGroup(machine, Locks, **options)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(records, "KEYS_MAX", KEYS)
        patch.setattr(history, "EVENTS_MAX", EVENTS)
        patch.setattr(driver, "SMALL_SNAPSHOT_BYTES", 5000)
        patch.setattr(attachment, "CHECKPOINT_INTERVAL_S", 0.001)
        patch.setattr(attachment, "CHECKPOINT_SHARE", 1)
        patch.setattr(checkpoint_rule, "QUIET_BYTES_PER_S", QUIET_BYTES_PER_S)
        patch.setattr(checkpoint_rule, "monotonic", group.clock.steady_s)
        passes = Passes(patch, machine is InSqlite)
        with group:
            new = measure(group, machine, passes)
            age(group, machine, 0)
            full = measure(group, machine, passes)
            for season in (1, 2):
                age(group, machine, season)
            old = measure(group, machine, passes)
            group.client().backup(backup := group.directory / "backup")
            return new, full, old, backup.stat().st_size


def test_a_command_writes_as_much_as_in_a_new_group(costs):
    new, _, old, state_bytes = costs
    assert state_bytes > 100 * EVENTS
    # The first checkpoint after a startup is always due, and one more may fall into the period.
    assert old.command_bytes <= 1.25 * new.command_bytes + 2 * state_bytes / COMMANDS


def test_an_idle_hour_writes_as_much_as_in_a_new_group(costs):
    new, _, old, state_bytes = costs
    allowance = QUIET_BYTES_PER_S * HOUR_S + state_bytes
    assert old.idle_hour_bytes <= 1.25 * new.idle_hour_bytes + allowance


def test_the_records_stop_growing_when_the_keys_have_reached_their_limit(costs):
    _, full, old, _ = costs
    # Each further client and run of the member leaves one short record, but no gathered calls.
    assert old.record_bytes - full.record_bytes < 5000


def test_an_old_group_logs_no_more_than_a_new_one(costs):
    new, _, old, _ = costs
    assert new.log_lines > 0
    assert old.log_lines <= new.log_lines + 2  # a restart may mention a snapshot


def test_the_metric_lists_the_same_singletons(costs):
    new, _, old, _ = costs
    assert old.singletons == new.singletons == ["live"]
