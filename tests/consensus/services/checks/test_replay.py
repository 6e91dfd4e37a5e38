"""A single member reports a state that is not the same after its restart."""

import collections
import contextlib
import dataclasses
import enum
import json
import uuid

import pytest

from consensus import ConfigError, MethodMachine, Node, command, proxy, query
from consensus.engines.native import NativeEngine
from consensus.launcher.ports import free_addresses
from consensus.services.checks.replay import FILE
from tests.waiting import wait_until

pytestmark = pytest.mark.usefixtures("frequent_checks")


def release(fee=1, first=0, **more):
    class Bank(MethodMachine):
        def __init__(self):
            self.fees, self.first = [], first
            vars(self).update(more)

        @command
        def pay(self):
            self.fees.append(fee or uuid.uuid4())  # raftyard: allow

        @query
        def read(self, change=False):
            self.fees += [0] * change  # raftyard: allow
            return self.fees

    return Bank()


@pytest.fixture
def run(tmp_path):
    addresses, file = {"a": free_addresses(1)[0]}, tmp_path / FILE.name

    @contextlib.asynccontextmanager
    async def running(machine):
        async with Node(machine, NativeEngine("a", addresses, tmp_path)) as node:
            await node.read_index()
            yield node, proxy(node, type(machine))

    async def run(machine, *, calls=0, crash=False):
        async with running(machine) as (node, bank):
            for _ in range(calls):
                await bank.pay.aio()
            if calls:
                index = node.status().applied_index
                await wait_until(
                    lambda: file.exists() and json.loads(file.read_text())["index"] == index
                )
            fees = await bank.read.aio()
            if crash:
                node.halt("as in a crash")
            return fees, " ".join(node.status().problems)

    run.running, run.file = running, file
    return run


async def test_a_changed_constant_is_reported_and_can_be_undone(run):
    await run(release(), calls=2, crash=True)
    for _ in range(2):
        fees, problems = await run(release(2))
        assert fees == [2, 2] and "at index 2 Bank.fees is not as before the restart" in problems
    assert await run(release()) == await run(release(2)) == ([1, 1], "")


async def test_a_new_class_does_not_prevent_the_comparison(run):
    class Bank(type(release(2))):
        Note = dataclasses.make_dataclass("Note", ["text"])

    await run(release(), calls=1, crash=True)
    assert "Bank.fees is not as before" in (await run(Bank()))[1]


async def test_a_changed_initial_value_is_reported_and_a_new_attribute_is_not(run):
    await run(release(), calls=1, crash=True)
    assert await run(release(notes=[]), crash=True) == ([1], "")
    assert "Bank.first is not as before" in (await run(release(first=5)))[1]


async def test_a_random_value_is_reported_until_further_commands_are_saved(run):
    await run(release(None), calls=1, crash=True)
    fees, problems = await run(release(None), calls=1)
    assert "Bank.fees is not as before" in problems
    assert await run(release(None)) == (fees, "")


async def test_the_state_is_compared_within_a_batch(run):
    await run(release(), calls=1, crash=True)
    first = run.file.read_text()
    await run(release(), calls=2, crash=True)
    run.file.write_text(first)
    assert await run(release(), crash=True) == ([1, 1, 1], "")
    run.file.write_text(first)
    assert "at index 1 Bank.fees" in (await run(release(2)))[1]


@pytest.mark.parametrize(
    "change", [lambda text: "", lambda text: text.replace('"clock_ms": ', '"clock_ms": 1')]
)
async def test_a_damaged_file_and_that_of_another_log_are_ignored(run, change):
    await run(release(), calls=1, crash=True)
    run.file.write_text(change(run.file.read_text()))
    assert await run(release(2)) == ([2], "")


async def test_the_log_is_kept_for_a_class_attribute_that_is_not_stored(run):
    def bank():
        class Bank(MethodMachine):
            fees = collections.UserList()  # noqa: RUF012
            pay = command(lambda self: self.fees.append(1))
            read = query(lambda self: list(self.fees))

        return Bank()

    await run(bank(), calls=2)
    fees, problems = await run(bank())
    assert fees == [1, 1] and "Bank.fees has changed" in problems


async def test_a_change_without_a_command_is_reported(run):
    async with run.running(release()) as (node, bank):
        await bank.pay.aio()
        await wait_until(run.file.exists)
        await bank.read.aio(change=True)
        await wait_until(lambda: bool(node.status().problems))
        assert "Bank.fees has changed without a command" in node.status().problems[0]


async def test_a_machine_object_applies_its_log_once_and_has_one_member(run, start):
    bank = release()
    await run(bank, calls=2, crash=True)
    assert await run(bank) == ([1, 1], "")
    async with run.running(bank):
        with pytest.raises(ConfigError, match="belongs to another running member"):
            await start("b", bank)


@pytest.mark.parametrize(
    ("states", "fields", "problem"),
    [
        ("NEW PAID SENT", ["count", "note"], ""),
        ("NEW SETTLED", [], ""),
        ("NEW HELD PAID", ["count"], "a stored State.PAID would mean State.HELD"),
        ("NEW PAID", ["number"], "Order had count, and now has number"),
    ],
)
@pytest.mark.slow_variants
async def test_a_class_whose_stored_values_change_their_meaning_is_reported(
    run, states, fields, problem
):
    def bank(states, fields):
        class Bank(type(release())):
            State = enum.Enum("State", states)
            Order = dataclasses.make_dataclass("Order", [(name, int, 0) for name in fields])

        return Bank()

    await run(bank("NEW PAID", ["count"]), calls=1)
    _, problems = await run(bank(states, fields))
    assert problem in problems and bool(problem) == bool(problems)


async def test_a_renamed_attribute_is_reported_and_a_removed_one_is_not(run):
    await run(release(notes=["a"]), calls=1)
    assert await run(release()) == await run(release(notes=[], more=[])) == ([1], "")
    _, problems = await run(release(remarks=[]))
    assert "has notes, which the class does not use, and lacks remarks" in problems
