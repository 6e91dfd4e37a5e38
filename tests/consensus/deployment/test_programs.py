"""A new release of a machine neither stops the other members nor changes applied commands."""

import dataclasses
import enum

import pytest

from consensus import InvalidCommand, MachineSet, MethodMachine, Node, command, migration, proxy
from consensus.engines.native import NativeEngine
from consensus.launcher.ports import free_ports
from consensus.services.descriptions.programs import fingerprint
from consensus.testing import ReplicaGroup
from consensus.types import Proposal, ProposalId
from tests.waiting import wait_until


class Old(MethodMachine, renamed_from="New"):
    Size = enum.Enum("Size", "S")
    Item = dataclasses.make_dataclass("Item", ["name"], slots=True)

    def __init__(self):
        self.total = 0

    @command
    def buy(self, count: int = 100, item=None):
        self.total += self.price(count)

    def price(self, count):
        return count


class New(MethodMachine, renamed_from="Old"):
    Size = enum.Enum("Size", "S M")
    Item = dataclasses.make_dataclass("Item", ["name", ("colour", str, "")], slots=True)
    Gift = dataclasses.make_dataclass("Gift", ["name"])

    def __init__(self):
        self.total = 0

    @command
    def buy(self, count: float = 5, item=None, note: str = None):  # noqa: RUF013
        """Only the signature, this text and the comment are new."""
        self.total += self.price(count)  # as before

    @command
    def refund(self):
        self.total = 0

    def price(self, number):
        return number


class Dearer(Old, renamed_from="Old"):
    def price(self, count):
        return 2 * count


@pytest.mark.parametrize(
    ("call", "lack"),
    [
        (lambda shop, _: shop.refund.aio(), "has no command shop.refund"),
        (lambda shop, _: shop.buy.aio(note="x"), "has no argument 'note'"),
        (lambda shop, _: shop.buy.aio(1.5), "accepts no float as 'count'"),
        (lambda shop, _: shop.buy.aio(item=[New.Gift("x")]), "has no class Gift"),
        (lambda shop, _: shop.buy.aio(item=New.Size.M), "has no 2 in Size"),
        (lambda shop, _: shop.buy.aio(item=New.Item("x")), "has no 'colour' in Item"),
        (lambda _, second: second.buy.aio(), "has no machine 'second'"),
    ],
)
async def test_a_call_is_refused_until_all_members_can_apply_it(start, call, lack):
    new = await start("a", MachineSet(shop=New(), second=New()))
    old = await start("b", MachineSet(shop=Old()))
    proxies = proxy(new, New, "shop"), proxy(new, New, "second")
    with pytest.raises(InvalidCommand, match=f"member b {lack}"):
        await call(*proxies)
    assert await old.read_index() == 0
    await old.stop()
    await start("b", MachineSet(shop=New(), second=New()))
    await call(*proxies)


async def test_the_proposers_defaults_apply_on_all_members(start):
    old, new = await start("a", MachineSet(shop=Old())), await start("b", MachineSet(shop=New()))
    await proxy(new, New, "shop").buy.aio(item=New.Size.S)
    await proxy(old, Old, "shop").buy.aio()
    for node in old, new:
        await node.read_index()
        assert (node.machine.machines["shop"].total, node.status().problems) == (105, ())


async def test_other_code_on_another_member_is_reported(start):
    old = await start("a", MachineSet(shop=Old()))
    await start("b", MachineSet(shop=Dearer()))
    assert "member b has other code for the command shop.buy" in old.status().problems[0]


def test_a_fingerprint_is_the_same_in_every_version_of_python():
    assert fingerprint(Old, "buy") == fingerprint(New, "buy") == "source:703ee85ca7073241"


@pytest.fixture
def run(tmp_path):
    addresses = {"a": f"127.0.0.1:{free_ports(1)[0]}"}

    async def run(kind, *, buy=False, crash=False):
        async with Node(
            MachineSet(shop=(shop := kind())), NativeEngine("a", addresses, tmp_path)
        ) as node:
            await node.read_index()
            if buy:
                await proxy(node, kind, "shop").buy.aio()
            if crash:
                node.halt("as in a crash")
            return shop.total, node.status().problems

    run.addresses = addresses
    return run


async def test_a_clean_stop_leaves_nothing_to_apply_with_new_code(run):
    await run(Old, buy=True)
    assert await run(Dearer) == (100, ())


async def test_a_replay_with_changed_code_is_reported_and_can_be_undone(run):
    await run(Old, buy=True, crash=True)
    total, (problem,) = await run(Dearer)
    assert total == 200 and "the code of shop.buy has changed" in problem
    assert await run(Old) == await run(Dearer) == (100, ())


async def test_commands_that_are_logged_during_a_clean_stop_are_no_replay(run, tmp_path):
    engine = NativeEngine("a", run.addresses, tmp_path)
    async with Node(MachineSet(shop=Old()), engine) as node:
        await proxy(node, Old, "shop").buy.aio()
        save_snapshot = engine.save_snapshot

        async def save_and_receive_a_command():
            await save_snapshot()
            command = node.prepare_command(b"shop " + Old.encode("buy", count=0))
            engine.propose([Proposal(ProposalId(1, 1, 1), node.clock_ms(), command)])
            await wait_until(lambda: engine.status().log_index == 2)

        engine.save_snapshot = save_and_receive_a_command
    assert await run(Dearer) == (100, ())


async def test_a_replay_uses_the_logged_default(run):
    await run(Old, buy=True, crash=True)
    assert await run(New) == (100, ())


@pytest.mark.slow
async def test_the_program_of_a_stopped_member_is_remembered(tmp_path):
    addresses = {n: f"127.0.0.1:{port}" for n, port in zip("abc", free_ports(3), strict=True)}

    def node(name, kind):
        return Node(MachineSet(shop=kind()), NativeEngine(name, addresses, tmp_path / name))

    async with node("a", Old), node("b", Old), node("c", Old):
        for file in tmp_path / "a/group.json", tmp_path / "b/group.json":
            await wait_until(lambda file=file: file.exists() and '"c"' in file.read_text(), 30)
    async with node("a", New) as a, node("b", New):
        with pytest.raises(InvalidCommand, match="member c has no command"):
            await proxy(a, New, "shop", timeout_s=30).refund.aio()


class Stranger(MethodMachine):
    @command
    def greet(self):
        pass


class Migrated(New, version=2, renamed_from="Old"):
    @migration(2)
    def double(self):
        self.total *= 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("joiner", "advice"),
    [
        ({"other": Stranger}, "Check that this member runs the group's"),
        ({"shop": Old}, "version 2"),
    ],
)
async def test_a_joiner_that_cannot_load_the_state_blocks_no_command(joiner, advice):
    with ReplicaGroup({"shop": Migrated, "unused": New}, ports=True) as group:
        await group.proxy(Migrated, "shop").buy.aio()
        group.settle()
        group.join("d", machines=(joiner,), wait=False)
        await wait_until(lambda: bool(group.replicas["d"].status().halted), 30)
        assert advice in " ".join(group.problems())  # it may still report that it joins

        async def receive_report(node):
            table = node.group.monitor.exchange.table
            table.receive(group.replicas["d"]._started().runner.node.group.monitor._table.message())
            node.group.monitor.exchange.update()

        group.replicas["a"]._run(receive_report)  # the joiner may halt before it reports
        await group.proxy(Migrated, "shop", member="a").refund.aio()
        group.stop("d", crash=True)
        await group.proxy(New, "unused", member="a").refund.aio()


@pytest.mark.parametrize(
    ("machines", "lack"), [({"shop": Old}, "command shop.refund"), ({"other": Old}, "machine")]
)
def test_a_member_that_runs_without_a_used_command_is_protected(frequent_checks, machines, lack):
    with ReplicaGroup({"shop": New, "other": New}, size=2, skip_calls=["shop", "other"]) as group:
        shop = group.proxy(New, "shop", member="a")
        shop.refund()
        group.settle()
        group.stop("b")
        group.start("b", machines=(machines,))

        async def wait_for_report(node):
            await wait_until(lambda: not node.group.monitor.exchange.uniform, 30)

        group.replicas["a"]._run(wait_for_report)
        with pytest.raises(InvalidCommand, match=f"member b has no {lack}"):
            shop.refund()
