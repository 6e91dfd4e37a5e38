"""A job that a command pushes exists if and only if the command is kept."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import uuid
from typing import Any

import pytest

from consensus import Entry, MachineSet, MethodMachine, Refused, check_release, command, context
from consensus.errors import ConsensusError, IncompatibleProgram
from consensus.machines.adapter import adapter_of
from consensus.machines.commands.unknown_calls import UnknownCall
from consensus.machines.router import Router
from consensus.machines.signatures.encoding import decode_call
from consensus.machines.timers import jobs, pending
from consensus.problems import Code
from consensus.services.time.schedule import Schedule, encode_command
from consensus.statemachine import GroupTime, run_steps
from consensus.testing import ReplicaGroup
from statemachines import Queue, queue
from statemachines.sqlite import SqliteMachine


class Pushing:
    @command
    def send(self, items: list[Any], to: str = "mails", fails: bool = False) -> None:
        for item in items:
            context.push(to, item)
        if fails:
            raise Refused("undone")

    @command
    def send_around_a_failure(self) -> None:
        context.push("mails", "before")
        with contextlib.suppress(Refused):
            self.send(["inner"], fails=True)
        self.send(["after"])

    @command
    def send_later(self, item: str) -> None:
        context.schedule(self.send, [item], after=60)


class Orders(Pushing, MethodMachine): ...


class StoredOrders(Pushing, SqliteMachine):
    @command
    def send_around_a_savepoint(self) -> None:
        with contextlib.suppress(KeyError), self.db:
            context.push("mails", "rolled back")
            raise KeyError
        self.db.execute("SAVEPOINT s")
        context.push("mails", "rolled back by a statement")
        self.db.execute("ROLLBACK TO s")
        context.push("mails", "kept")


MAILS = {"mails": Queue}
both = pytest.mark.parametrize("machine", [Orders, StoredOrders])


def take(group, count=1000):
    """Remove and return the first jobs, and those that enter the queue as it gets room."""
    items = []
    while len(items) < count:
        group.advance(0)
        if (job := group.proxy(Queue, "mails").pop()) is None:
            break
        items.append(job["item"])
    return items


def nested(depth):
    return functools.reduce(lambda inner, _: [inner], range(depth), 1)


@both
def test_only_kept_commands_have_jobs(machine):
    with ReplicaGroup(machine, MAILS, size=1) as group:
        orders = group.proxy(machine)
        orders.send([1, 1, {"$": (2, None)}])
        with pytest.raises(Refused):
            orders.send(["undone"], fails=True)
        orders.send_around_a_failure()
        orders.send_later("later")
        group.advance(60)
        assert take(group) == [1, 1, {"$": [2, None]}, "before", "after", "later"]


def test_a_savepoint_discards_its_jobs():
    with ReplicaGroup(StoredOrders, MAILS, size=1) as group:
        group.proxy(StoredOrders).send_around_a_savepoint()
        assert take(group) == ["kept"]


def test_a_unit_test_sees_the_jobs():
    orders = Orders()
    with context.testing() as test:
        orders.send_around_a_failure()
        with pytest.raises(Refused):
            orders.send(["undone"], fails=True)
        orders.send_later("later")
        test.advance(60)
    assert test.jobs == [("mails", "before"), ("mails", "after"), ("mails", "later")]
    assert test.events == []


@pytest.mark.parametrize(
    ("item", "error"),
    [
        (uuid.UUID(int=1), TypeError),
        ({1}, TypeError),
        (float("nan"), ValueError),
        ("x" * (jobs.ITEM_BYTES_MAX - 1), ValueError),
        (nested(jobs.ITEM_DEPTH_MAX + 1), ValueError),
    ],
    ids=["uuid", "set", "nan", "long", "deep"],
)
def test_an_item_that_a_queue_would_reject_fails_the_command(item, error):
    with context.testing() as test, pytest.raises(error, match="JSON"):
        Orders().send(["first", item])
    assert test.jobs == []


def test_a_queue_accepts_the_largest_items():
    items = ["x" * (jobs.ITEM_BYTES_MAX - 2), nested(jobs.ITEM_DEPTH_MAX)]
    with ReplicaGroup(Orders, MAILS, size=1) as group:
        group.proxy(Orders).send(items)
        assert take(group) == items


def test_a_push_fails_as_in_0_12_until_the_activation():
    orders = Orders()
    adapter_of(orders).time.release = (0, 12)
    with pytest.raises(AttributeError, match=r"needs Raftyard 0\.13 on all members"):
        orders.send([1])


@both
def test_a_command_without_its_queue_fails_even_in_a_replay_with_the_queue(machine, caplog):
    with ReplicaGroup(machine, size=1, skip_calls=["mails"]) as group:
        for name in "Queue", machine.__name__:
            with pytest.raises(LookupError, match=f"no Queue named '{name}'"):
                group.proxy(machine).send(["failed"], name)
        assert "error='MissingQueue'" in caplog.text
        group.stop(crash=True)
        group.start(machines=(machine, Queue))
        group.proxy(machine).send(["kept"], "Queue")
        group.advance(0)
        assert [group.proxy(Queue).pop()["item"], group.proxy(Queue).pop()] == ["kept", None]


@both
def test_a_program_that_names_a_missing_queue_does_not_start(machine):
    with ReplicaGroup(machine, {"mials": Queue}, size=1, start=False) as group:
        with pytest.raises(IncompatibleProgram, match=r"py:\d+: .* no Queue named 'mails'"):
            group.start()
        group.start(machines=(machine, MAILS))
        group.proxy(machine).send_around_a_failure()
        assert take(group) == ["before", "after"]


def test_a_release_cannot_begin_to_push_without_its_queue():
    class Quiet(MethodMachine, label="1"):
        @command
        def send(self, items: list[Any]) -> None: ...

    with ReplicaGroup(type("Orders", (Quiet,), {"__module__": __name__}), size=1) as group:
        group.stop()
        pushing, directory = release(Orders, "2"), group.directory / "a"
        with pytest.raises(IncompatibleProgram, match="no Queue named 'mails'"):
            check_release(pushing(), directory)
        check_release(MachineSet(Orders=pushing(), mails=Queue()), directory)


@pytest.mark.parametrize(("limit", "value"), [("ITEMS_MAX", 2), ("TOTAL_BYTES_MAX", 2100)])
def test_jobs_wait_in_order_for_a_full_queue(limit, value, monkeypatch):
    monkeypatch.setattr(queue, limit, value)
    items = ["a" * 900, "b" * 900, "c" * 900, "d", "e" * 900]
    with ReplicaGroup(Orders, MAILS, size=1) as group:
        replica = group.replicas["a"]
        group.proxy(Orders).send(items)
        group.advance(0)
        index = replica.status().applied_index
        group.advance(3600)
        assert replica.status().applied_index == index
        assert replica.report().timers_pending == {"mails": 3}
        assert take(group) == items


def test_a_logged_delivery_that_finds_the_queue_full_leaves_the_job_waiting(monkeypatch):
    monkeypatch.setattr(queue, "ITEMS_MAX", 1)
    with ReplicaGroup(Orders, MAILS, size=1) as group:
        group.proxy(Orders).send([1, 2])
        group.advance(0)
        (waiting,) = group.replicas["a"].list_timers()
        run = encode_command("run", machine="mails", key=waiting.key)
        group.replicas["a"]._run(lambda node: log_entry(node, run))
        assert group.replicas["a"].report().timers_kept == 0
        assert take(group) == [1, 2]


async def log_entry(node, entry):
    await node.group.parts.proposals.propose_all([entry], 30, asyncio.get_running_loop())


class PickyQueue(Queue, halt_on_error=False):
    @command
    def push(self, text: str, delay_ms: int = 0) -> dict[str, int]:
        errors = {"refused": Refused, "failed": KeyError, "voted": MemoryError}
        if text in errors and not self.size()["free"]:
            raise errors[text](text)
        return super().push(text, delay_ms)


@pytest.mark.parametrize("item", ["refused", "failed", "voted"])
def test_a_job_whose_delivery_fails_is_kept_for_an_operator(item, monkeypatch):
    monkeypatch.setattr(pending, "KEPT_MAX", 0)
    with ReplicaGroup(Orders, {"mails": PickyQueue}, size=1) as group:
        with pytest.raises(TypeError, match="text"):
            group.proxy(Orders).send([1])
        group.proxy(Orders).send([item, "next"])
        group.advance(0)
        group.restart(crash=True)
        replica = group.replicas["a"]
        assert Code.TIMER_FAILING in [each.code for each in replica.report().problems]
        assert replica.retry_timers("mails.push") == 1
        group.advance(0)
        assert take(group) == ["next", item]


def test_a_skipped_delivery_keeps_the_job():
    schedule = Schedule(Router(), GroupTime())
    schedule.current_name = str
    schedule.apply_changes("", 1, [jobs.push_text(None, "mails", 0, 0)])
    (run,) = schedule.due_commands(0, 1)
    assert schedule.take(Entry(1, 2, 0, run.partition(b" ")[2]))
    schedule.command_failed(2, is_skipped=True)
    (kept,) = schedule.timers["mails"].pending.values()
    assert (kept.is_kept, kept.needs_operator, schedule.next_ms()) == (True, True, None)


def test_jobs_are_in_the_order_of_the_log_whichever_machine_ran_first():
    schedule = Schedule(Router(), GroupTime())
    schedule.current_name = str
    for index, clock_ms in (10, 5), (9, 6), (11, 5):
        schedule.apply_changes("", index, [jobs.push_text(None, "mails", 0, clock_ms)] * 2)
    keys = [
        decode_call(it.partition(b" ")[2]).arguments["key"] for it in schedule.due_commands(6, 5)
    ]
    assert keys == ["job:9:1", "job:9:2", "job:10:1", "job:10:2", "job:11:1"]


def test_a_member_without_the_queue_rejects_a_snapshot_with_waiting_jobs():
    schedule, router = Schedule(Router(), GroupTime()), Router()
    schedule.current_name = str
    schedule.apply_changes("", 1, [jobs.push_text(None, "mails", 0, 0)])
    with pytest.raises(UnknownCall, match="'mails'"):
        run_steps(Schedule(router, GroupTime()).load_steps(schedule.snapshot().chunks()))
    router.skipped = frozenset({"mails"})
    run_steps(Schedule(router, GroupTime()).load_steps(schedule.snapshot().chunks()))


@both
def test_only_an_operator_drops_a_queue_with_its_jobs(machine, monkeypatch):
    monkeypatch.setattr(queue, "ITEMS_MAX", 0)
    with ReplicaGroup(machine, MAILS, size=1) as group:
        group.proxy(machine).send([1])
        group.stop(crash=True)
        with pytest.raises(ConsensusError, match="skip_calls"):
            group.start(machines=(machine,))
        group.start(machines=(machine,), skip_calls=["mails"])
        assert group.replicas["a"].list_timers() == ()


def release(base, label):
    return type(base.__name__, (base,), {"__module__": __name__}, label=label)


@pytest.mark.slow
@both
def test_waiting_jobs_survive_crashes_a_switch_and_a_restore(machine, tmp_path, monkeypatch):
    monkeypatch.setattr(queue, "ITEMS_MAX", 2)
    with ReplicaGroup(first := release(machine, "1"), MAILS) as group:
        group.proxy(first).send([1, 2, 3, 4])
        assert take(group, 1) == [1]
        group.restart(crash=True)
        group.proxy(first).send([5])
        next(each for name, each in group.replicas.items() if name != group.leader()).rebuild()
        group.switch(second := release(machine, "2"), MAILS)
        group.advance(60)
        assert take(group, 1) == [2]
        group.replicas["a"].backup(tmp_path / "backup")
        group.restore(tmp_path / "backup", size=1)
        for item in range(6, 30):
            group.proxy(second).send([item])
        assert take(group) == [*range(3, 30)]
