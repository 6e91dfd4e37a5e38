"""The checkpoint of a member with machines on disk."""

import threading
import time

import pytest

from consensus import MachineSet, MethodMachine, Node, command, context, proxy
from consensus.engines import replay_cost
from consensus.engines.native import NativeEngine
from consensus.launcher.ports import free_addresses
from consensus.member import attachment, checkpoint_rule, durable
from consensus.member.checkpoint_rule import CheckpointRule
from consensus.member.durable import read_checkpoint
from consensus.statemachine import run_steps
from statemachines import Counter, SqliteMachine
from tests.waiting import wait_until, wait_until_sync


async def test_a_restore_at_the_same_index_replaces_the_checkpoint(tmp_path):
    machines = MachineSet(count=(counter := Counter()), db=SqliteMachine())
    async with Node(machines, NativeEngine("a", {"a": free_addresses(1)[0]}, tmp_path)) as node:
        await proxy(node, Counter, "count").add.aio(1)
        await wait_until(lambda: node.position().index == 1)
        before = read_checkpoint(tmp_path)
        counter.reset()
        position, snapshot = await node.take_snapshot()
        run_steps(node.restore_steps(position, snapshot.chunks()))
        snapshot.release()
        assert read_checkpoint(tmp_path) is None
        await wait_until(lambda: node.position().index == 1)
        assert read_checkpoint(tmp_path).chunks != before.chunks


async def test_a_checkpoint_that_is_written_in_parts_has_the_whole_state(tmp_path, monkeypatch):
    monkeypatch.setattr(durable, "_PART_BYTES", 1)
    address = free_addresses(1)[0]
    for count in 1, 2:
        machines = MachineSet(count=Counter(), db=SqliteMachine())
        async with Node(machines, NativeEngine("a", {"a": address}, tmp_path)) as node:
            assert await proxy(node, Counter, "count").add.aio(1) == count
            await wait_until(lambda: node.position().index >= node.group.machine.applied_index)
            assert read_checkpoint(tmp_path).position.index == node.position().index


STATE_BYTES = 200_000


def compute(cpu_s):
    ends_s = time.thread_time() + cpu_s
    while time.thread_time() < ends_s:
        pass


class Large(MethodMachine):
    def __init__(self) -> None:
        self.text = ""

    @command
    def fill(self) -> None:
        self.text = "x" * STATE_BYTES

    @command
    def work(self, cpu_s: float = 0, padding: str = "") -> None:
        compute(cpu_s)


class Rows(SqliteMachine):
    migrations = ("CREATE TABLE rows (value)",)

    @command
    def work(self, cpu_s: float = 0, result_bytes: int = 0, event_bytes: int = 0) -> str:
        compute(cpu_s)
        self.db.execute("INSERT INTO rows VALUES (1)")
        context.emit("x" * event_bytes)
        return "x" * result_bytes

    @command
    def fail(self) -> None:
        raise MemoryError


class Quiet:
    """One member with a large checkpoint, and one small command after it."""

    def __init__(self, group, decisions):
        self.group, self._decisions = group, decisions
        self.large, self.rows = group.proxy(Large), group.proxy(Rows)
        self.large.fill()
        group.replicas["a"].save_snapshot()
        self.rows.work()

    def saved_index(self):
        return read_checkpoint(self.group.directory / "a").position.index

    def unsaved(self):
        return self.group.replicas["a"].status().applied_index - self.saved_index()

    def is_postponed(self):
        while self._decisions.acquire(blocking=False):
            pass
        assert all(self._decisions.acquire(timeout=60) for _ in range(2))
        return self.unsaved() > 0


@pytest.fixture
def quiet(replica_group, monkeypatch):
    group = replica_group(Large, Rows, size=1, checking=False, start=False, timeout_s=60)
    decisions, is_due = threading.Semaphore(0), CheckpointRule.is_due
    monkeypatch.setattr(CheckpointRule, "is_due", lambda it: decisions.release() or is_due(it))
    monkeypatch.setattr(checkpoint_rule, "monotonic", group.clock.steady_s)
    monkeypatch.setattr(attachment, "CHECKPOINT_INTERVAL_S", 0.005)
    monkeypatch.setattr(attachment, "CHECKPOINT_SHARE", 1)
    group.start()
    quiet = Quiet(group, decisions)
    assert quiet.is_postponed()
    return quiet


@pytest.mark.parametrize("cause", ["commands", "results", "events", "time"])
def test_a_checkpoint_is_due_when_its_size_is_made_up_for(quiet, cause):
    part = int(0.6 * STATE_BYTES)
    add = {
        "commands": lambda: quiet.large.work(padding="x" * part),
        "results": lambda: quiet.rows.work(result_bytes=part),
        "events": lambda: quiet.rows.work(event_bytes=part),
        "time": lambda: quiet.group.clock.advance(part / checkpoint_rule.QUIET_BYTES_PER_S),
    }[cause]
    add()
    assert quiet.is_postponed()
    add()
    wait_until_sync(lambda: not quiet.unsaved(), 60)


@pytest.mark.parametrize("machine", ["large", "rows"])
def test_a_checkpoint_is_due_when_a_replay_would_take_long(quiet, monkeypatch, machine):
    """SQL commands run in another thread, and run again after a power loss."""
    monkeypatch.setattr(replay_cost, "REPLAY_CPU_S_MIN", 0.2)
    monkeypatch.setattr(replay_cost, "COST_RATIO", 10**6)
    getattr(quiet, machine).work(0.2)
    assert quiet.is_postponed()
    monkeypatch.setattr(replay_cost, "COST_RATIO", 0)
    wait_until_sync(lambda: not quiet.unsaved(), 60)
    getattr(quiet, machine).work()
    assert quiet.is_postponed()


def test_a_clean_shutdown_leaves_nothing_to_replay(quiet):
    applied_index = quiet.group.replicas["a"].status().applied_index
    quiet.group.stop()
    assert quiet.saved_index() == applied_index


def test_the_first_checkpoint_after_a_crash_is_not_postponed(quiet):
    index = quiet.saved_index()
    quiet.group.restart(crash=True)
    wait_until_sync(lambda: quiet.saved_index() > index, 60)


def test_the_checkpoint_after_a_failure_vote_is_not_postponed(quiet):
    index = quiet.group.replicas["a"].status().applied_index
    with pytest.raises(Exception, match="MemoryError"):
        quiet.rows.fail()
    wait_until_sync(lambda: quiet.saved_index() > index, 60)
    quiet.group.problems()
