"""After a clean shutdown, changed code runs no command that the member had already received."""

import asyncio
import random
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

from consensus import MethodMachine, command, query
from consensus.machines.outcomes.large import idle_timeout
from consensus.member import member
from consensus.node import lifecycle
from consensus.node.applier import Applier
from statemachines import SqliteMachine
from tests.consensus.hosting.hosts import addresses
from tests.waiting import wait_until, wait_until_sync

pytestmark = pytest.mark.slow

WAIT_S = 60


def in_memory(price, **options):
    class Till(MethodMachine, **options):
        def __init__(self):
            self.total = 0

        @command
        def sell(self, count: int) -> None:
            self.total += count * price()

        @query
        def read(self) -> int:
            return self.total

    return Till


def on_disk(price, **options):
    class Till(SqliteMachine, **options):
        migrations = ("CREATE TABLE sales (amount INTEGER)",)

        @command
        def sell(self, count: int) -> None:
            self.db.execute("INSERT INTO sales VALUES (?)", (count * price(),))

        @query
        def read(self) -> int:
            return self.db.execute("SELECT sum(amount) FROM sales").fetchone()[0]

    return Till


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr(lifecycle, "STOP_WAIT_S", 0.05)


async def fall_behind(node):
    """Apply nothing until the member's shutdown has been waiting for a while."""
    applier, released = node.group.parts.applier, Future()

    def held(batch):
        yield released
        yield from applier._apply_steps(batch)

    def check():
        loop = asyncio.get_running_loop()
        if applier.is_stopping:
            loop.call_later(3 * lifecycle.STOP_WAIT_S, released.set_result, None)
        else:
            loop.call_later(0.01, check)

    applier.scheduler._apply_steps = held
    check()


def wait_received(replica, index):
    async def has_received(node):
        return node.group.parts.applier.delivered_index >= index

    wait_until_sync(lambda: replica._run(has_received), WAIT_S)


async def sell_together(till, counts):
    await asyncio.gather(*map(till.sell.aio, counts))


def members_with_wrong_state(hosts, program, seed):
    """Generate sales during which members fall behind; then stop all, and raise the price."""
    chance, members = random.Random(seed), addresses("abc")
    options = [{"label": "v1"}, {"label": "v1", "auto_switch": True}, {}][seed % 3]
    hosts.start_all(members, machine=program(lambda: 10, **options), timeout_s=WAIT_S).sell(0)
    hosts["a"].transfer_leadership(chance.choice("abc"), WAIT_S)
    assert [till.read() for till in hosts.notes.values()] == [0, 0, 0]

    current, sold = chance.sample("abc", 3), 0
    for _ in range(chance.randint(1, 2)):
        hosts[current.pop()]._run(fall_behind)
        for _ in range(chance.randint(2, 5)):
            counts = [chance.randint(1, 9) for _ in range(chance.choice([1, 3, 30]))]
            asyncio.run(sell_together(hosts.notes[chance.choice(current)], counts))
            sold += sum(counts)
            index = max(each.status().applied_index for each in hosts.values())
            for replica in hosts.values():
                wait_received(replica, index)
    with ThreadPoolExecutor(chance.choice([1, 3])) as threads:
        list(threads.map(hosts.stop, chance.sample("abc", 3)))

    hosts.start_all(members, machine=program(lambda: 12, **options), timeout_s=WAIT_S)
    return [name for name, till in hosts.notes.items() if till.read() != 10 * sold]


@pytest.mark.parametrize("seed", range(6))
def test_members_that_were_behind_have_the_same_state_under_changed_code(hosts, seed):
    assert not members_with_wrong_state(hosts, on_disk if seed % 2 else in_memory, seed)


@pytest.mark.parametrize("engine", ["native", "pysyncobj"])
@pytest.mark.parametrize("late", [1, 700])
def test_commands_that_arrive_during_a_shutdown_do_not_prevent_the_save(
    hosts, monkeypatch, engine, late
):
    members, restored = addresses("abc"), []
    options = {"machine": in_memory(lambda: 10), "engine": engine, "timeout_s": WAIT_S}
    hosts.start_all(members, **options).sell(1)
    hosts["a"].transfer_leadership("a", WAIT_S)
    assert hosts.notes["c"].read() == 10
    saved_index = hosts["c"].status().applied_index

    async def delay_the_save(node):
        save = node.engine.save_snapshot

        async def save_late():
            await sell_together(hosts.notes["a"], [1] * late)
            await wait_until(lambda: node.engine.status().commit_index >= saved_index + late)
            await asyncio.wait_for(save(), WAIT_S / 4)  # so that a defect does not hang the test

        monkeypatch.setattr(node.engine, "save_snapshot", save_late)

    async def note_restored(node):
        restored.append(node.group.machine.restored_index)

    hosts["c"]._run(delay_the_save)
    hosts.stop("c")
    till = hosts.start("c", members, **options)
    assert till.read() == 10 * (1 + late)
    hosts["c"]._run(note_restored)
    assert restored == [saved_index]


def test_a_shutdown_that_skips_the_backlog_is_found(hosts, monkeypatch):
    wait_delivered = Applier.wait_delivered

    def skip_backlog(applier):
        if applier.is_stopping and applier.scheduler.applying:
            applier.scheduler._deferred.clear()
            applier.delivered_index = applier.scheduler.applying[-1].last_index
        return wait_delivered(applier)

    monkeypatch.setattr(Applier, "wait_delivered", skip_backlog)
    assert members_with_wrong_state(hosts, in_memory, 0)


@pytest.mark.parametrize("program", [in_memory, on_disk])
def test_each_command_of_a_batch_extends_the_time_limit(hosts, program, monkeypatch):
    watched, seen = [], []

    def watching(seconds, progress):
        watched.append(progress)
        return idle_timeout(seconds, progress)

    def price():
        seen.extend(progress() for progress in watched)  # raftyard: allow
        return 10

    members = addresses("ab")
    till = hosts.start("a", members, program(lambda: 10), timeout_s=WAIT_S)
    lagging = hosts.start("b", members, program(price), timeout_s=WAIT_S)
    till.sell(0)
    lagging.read()
    hosts["b"]._run(fall_behind)
    asyncio.run(sell_together(till, [1] * 30))
    wait_received(hosts["b"], hosts["a"].status().applied_index)
    monkeypatch.setattr(member, "idle_timeout", watching)
    hosts.stop("b")
    assert len(set(seen)) >= 30
