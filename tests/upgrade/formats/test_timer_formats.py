"""Stored timers and entries of released formats keep their meaning.

``python tests/upgrade/formats/test_timer_formats.py`` prints a sample of the release on
``PYTHONPATH``.
"""

import asyncio
import enum
import json
from datetime import time
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest

from consensus import MachineSet, MethodMachine, Node, command, context
from consensus.engines.local import LocalEngine
from consensus.machines.timers.jobs import push_text
from consensus.services.events import consumers
from consensus.statemachine import run_steps
from consensus.testing.clock import ManualClock
from consensus.types import Entry
from statemachines import Queue

SAMPLES = Path(__file__).parents[1] / "stored"
DAY_MS = 24 * 3600 * 1000


class Step(enum.Enum):
    REMIND = 1


class Orders(MethodMachine):
    def __init__(self):
        self.notes = []

    @command
    def begin(self):
        context.schedule(self.note, "cancelled", after=1, key=(Step.REMIND, 7))
        context.schedule(self.note, "keyed", after=2, key="k")
        context.schedule(self.note, "unkeyed", after=3)
        if hasattr(context, "daily"):
            nine = context.daily(time(9), ZoneInfo("Europe/Berlin"))
            context.schedule_unless_pending(self.note, "daily", every=nine, key="d")

    @command
    def cancel(self):
        context.cancel((Step.REMIND, 7))

    @command
    def note(self, text: str):
        self.notes.append(text)
        context.emit(text)


async def sample():
    async with Node(Orders(), LocalEngine(), clock=ManualClock()) as node:
        await node.propose(Orders.encode("begin"))
        schedule, clock_ms = node.group.machine.schedule, node.clock_ms() + DAY_MS
        log = schedule.due_commands(clock_ms, 10)
        if hasattr(context, "daily"):
            log.insert(0, consumers.encode_command("create", "Orders", "billing"))
            log.append(consumers.encode_command("move", "Orders", "billing", position=50_000))
        return {
            "snapshot": b"".join(schedule.snapshot().chunks()).decode(),
            "clock_ms": clock_ms,
            "log": [each.decode() for each in log],
        }


@pytest.mark.parametrize(
    ("release", "notes", "unhandled"),
    [("0.3", ["keyed", "unkeyed"], []), ("0.4", ["keyed", "unkeyed", "daily"], ['"daily"'])],
)
async def test_stored_timers_are_found_by_keys_and_by_entries(release, notes, unhandled):
    stored = json.loads((SAMPLES / f"timers-{release}.json").read_text())
    async with Node(Orders(), LocalEngine(), clock=ManualClock()) as node:
        machine = node.group.machine
        machine.time.release = (0, 4)
        run_steps(machine.schedule.load_steps([stored["snapshot"].encode()]))
        log = [node.prepare_command(Orders.encode("cancel")), *map(str.encode, stored["log"])]
        entries = [Entry(1, index, stored["clock_ms"], each) for index, each in enumerate(log, 1)]
        run_steps(machine.apply_steps(entries))
        assert node.machine.notes == notes
        assert [text for _, _, (_, text) in machine.events.unhandled()] == unhandled


async def test_a_stored_failure_is_listed_and_written_again():
    stored = (SAMPLES / "failed-timers-1.txt").read_bytes()
    async with Node(Orders(), LocalEngine(), clock=ManualClock()) as node:
        schedule = node.group.machine.schedule
        run_steps(schedule.load_steps([stored]))
        (failure,) = schedule.failing_timers()
        assert (failure.run.timer.method, failure.error) == ("note", "KeyError")
        assert b"".join(schedule.snapshot().chunks()) == stored


async def test_kept_timers_are_written_again_and_follow_the_entries_of_an_operator():
    stored = json.loads((SAMPLES / "kept-timers-0.13.json").read_text())
    async with Node(Orders(), LocalEngine(), clock=ManualClock()) as node:
        machine = node.group.machine
        machine.time.release = (0, 13)
        run_steps(machine.schedule.load_steps([stored["snapshot"].encode()]))
        assert b"".join(machine.schedule.snapshot().chunks()).decode() == stored["snapshot"]
        log = enumerate(map(str.encode, stored["log"]), 1)
        run_steps(machine.apply_steps([Entry(1, at, stored["clock_ms"], each) for at, each in log]))
        assert node.machine.notes == ["retried", "due"]
        (left,) = machine.schedule.timers["Orders"].pending.values()
        assert (left.key, left.error, left.needs_operator) == ('"w"', "KeyError", True)


async def test_pushed_jobs_are_written_again_and_enter_their_queue_once():
    """The ``outcome`` is the text that an on-disk machine stores for the command at index 8."""
    stored = json.loads((SAMPLES / "pushed-jobs-0.13.json").read_text())
    machines = MachineSet(orders=Orders(), mails=(mails := Queue()))
    async with Node(machines, LocalEngine(), clock=ManualClock()) as node:
        machine, clock_ms = node.group.machine, stored["clock_ms"]
        machine.time.release = (0, 13)
        run_steps(machine.schedule.load_steps([stored["snapshot"].encode()]))
        assert b"".join(machine.schedule.snapshot().chunks()).decode() == stored["snapshot"]
        assert push_text(machine.time.queues, "mails", "stored", clock_ms) == stored["outcome"]
        machine.publish("orders", 8, [stored["outcome"]])
        log = [*map(str.encode, stored["log"])]
        assert machine.schedule.due_commands(clock_ms, 9) == log
        entries = [Entry(1, at, clock_ms, each) for at, each in enumerate(log * 2, 9)]
        run_steps(machine.apply_steps(entries))
        assert [each["item"] for each in mails.list_items("free")] == ["waiting", "stored"]


if __name__ == "__main__":
    print(json.dumps(asyncio.run(sample()), indent=1))
