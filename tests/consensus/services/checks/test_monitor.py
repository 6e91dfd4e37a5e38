"""Members report states that differ or cannot be stored."""

import asyncio
import collections
import dataclasses
import datetime
import functools
import threading
import uuid

import pytest

from consensus import (
    BytesSnapshot,
    Consistency,
    MachineSet,
    MethodMachine,
    StateMachine,
    command,
    proxy,
    query,
)
from consensus.errors import ReadFailed, SnapshotFailed
from consensus.services.checks.hashing import interval_ms
from consensus.statemachine import run_steps
from statemachines import Counter
from tests.logs import capture_logs
from tests.waiting import wait_until


class Orders(MethodMachine):
    def __init__(self):
        self.orders = collections.defaultdict(list)
        self.count = 0

    @command
    def add(self):
        self.count += 1

    @command
    def create(self):
        self.orders[uuid.uuid4()].append("secret")  # raftyard: allow

    @command(atomic=False)
    def fill(self, before: int, lock: bool):
        self.items = [*range(before), threading.Lock() if lock else 0, *range(before)]

    @query
    def look(self):
        self.orders = {**self.orders, "secret": []}  # raftyard: allow

    @query
    def look_up(self, name):
        return self.orders[name]


def has_problem(text, *nodes):
    return lambda: all(text in " ".join(node.status().problems) for node in nodes)


async def test_the_member_machine_and_attribute_are_named_until_the_member_is_rebuilt(start):
    a, b, c = [await start(name, MachineSet(shop=Orders())) for name in "abc"]
    with capture_logs() as logs:
        await proxy(a, Orders, "shop").add.aio()
        await proxy(c, Orders, "shop").look.aio()
        await wait_until(has_problem("shop.orders on c is not as on a, b.", a, b, c))
    assert (
        "shop.orders" in str(logs) and "secret" not in str(logs) and "shop.count" not in str(logs)
    )
    assert has_problem("Back up every member", a)() and has_problem("may be wrong", a)()
    await c.stop()
    c = await start("c", MachineSet(shop=Orders()))
    await wait_until(lambda: c.group.monitor.differences.compared_index == 1)
    await wait_until(lambda: not any(node.status().problems for node in (a, b, c)))


async def test_members_are_compared_while_commands_keep_coming(start):
    a, b = [await start(name, MachineSet(shop=Orders(), rows=Counter())) for name in "ab"]
    shop, rows = proxy(a, Orders, "shop"), proxy(a, Counter, "rows")

    async def load_until(condition):
        async with asyncio.timeout(30):
            while not condition():
                await asyncio.gather(shop.add.aio(), rows.add.aio())

    await load_until(lambda: b.group.monitor.differences.compared_index > 200)
    assert not a.status().problems + b.status().problems
    await shop.create.aio()
    await load_until(has_problem("shop.orders", a, b))
    b.machine.machines["rows"].reset()
    await load_until(has_problem(": rows on a is not as on b", a, b))


async def test_an_attribute_of_a_new_release_is_no_difference(start):
    class Newer(Orders):
        def __init__(self):
            super().__init__()
            self.notes = []

    a, b = await start("a", MachineSet(shop=Orders())), await start("b", MachineSet(shop=Newer()))
    await proxy(a, Orders, "shop").add.aio()
    await wait_until(lambda: a.group.monitor.differences.compared_index == 1)
    assert not a.status().problems + b.status().problems


async def test_a_new_field_of_a_record_is_no_difference(start):
    def release(*fields):
        class Shop(Orders):
            Order = dataclasses.make_dataclass("Order", fields)

            @command
            def add(self):
                self.orders["a"].append(self.Order())

        return Shop()

    a, b = await start("a", release()), await start("b", release(("note", str, "")))
    await a.propose(Orders.encode("add"))
    await wait_until(lambda: a.group.monitor.differences.compared_index == 1)
    assert not a.status().problems + b.status().problems


async def test_a_renamed_record_class_is_no_difference_and_a_new_one_hides_none(start):
    def release(name, *others):
        order = dataclasses.make_dataclass(name, [])

        class Shop(Orders):
            Order = Purchase = order

            @command
            def add(self):
                self.orders["a"].append(self.Order())

        for other in others:
            setattr(Shop, other, dataclasses.make_dataclass(other, []))
        return Shop()

    a, b = await start("a", release("Order")), await start("b", release("Purchase"))
    await a.propose(Orders.encode("add"))
    await wait_until(lambda: a.group.monitor.differences.compared_index == 1)
    assert not a.status().problems + b.status().problems
    c = await start("c", release("Order", "Gift"))
    await a.propose(Orders.encode("create"))
    await wait_until(has_problem("Shop.orders", a, c))


async def test_checking_mode_names_a_call_that_differs_only_between_members(start):
    def release(environment):
        class Local(Orders):
            @command
            def locate(self):
                self.count = environment

        return Local

    a, b = [await start(name, release(ord(name))(), checking=True) for name in "ab"]
    for method in "add", "locate", "add":
        await a.propose(release(0).encode(method))
    await wait_until(has_problem("Local.locate at index 2 is not deterministic", a, b))
    assert not has_problem("Local.add", a)()


async def test_an_unstorable_state_is_reported_in_the_status(start):
    node = await start("a", MachineSet(shop=Orders()))
    shop = proxy(node, Orders, "shop")
    await shop.fill.aio(1000, lock=True)
    await wait_until(has_problem("cannot be stored", node))
    assert has_problem("'items'", node)()
    await shop.fill.aio(1000, lock=False)
    await wait_until(lambda: not node.status().problems)


class Zone(datetime.tzinfo):
    def utcoffset(self, _):
        return datetime.timedelta()


@pytest.mark.parametrize(
    ("value", "needs_snapshot"),
    [
        (dataclasses.make_dataclass("Unknown", ["name"])("a"), False),
        (datetime.datetime(2030, 1, 1, tzinfo=Zone()), False),
        (functools.reduce(lambda inner, _: [inner], range(400), []), True),
    ],
    ids=["unknown class", "time zone", "depth"],
)
@pytest.mark.slow_variants
async def test_what_only_a_snapshot_refuses_is_a_problem_until_it_is_removed(
    start, value, needs_snapshot
):
    class Shop(Orders):
        @command(atomic=False)
        def keep(self):
            self.items = [*range(99), value, *range(99)]

    node = await start("a", Shop())
    shop, hasher = proxy(node, Shop), node.group.monitor.hasher
    await shop.keep.aio()
    if needs_snapshot:
        with pytest.raises(SnapshotFailed):
            list((await node.take_snapshot())[1].chunks())
        hasher._storable("Shop", "")  # as a hash does that has begun before the snapshot
        assert has_problem("at 'items'", node)()
    await wait_until(has_problem("at 'items'", node))
    await shop.add.aio()
    before = hasher.seconds
    await shop.look.aio()
    await wait_until(lambda: hasher.seconds > before and hasher._begun is None)
    assert has_problem("at 'items'", node)()
    await shop.fill.aio(0, lock=False)
    await wait_until(lambda: not node.status().problems)


@pytest.mark.parametrize("cost_s", [0.0001, 0.02, 3])
@pytest.mark.parametrize("load", [0.05, 0.5, 1])
def test_the_interval_keeps_the_share_of_cpu_time(cost_s, load):
    interval = interval_ms(cost_s, load)
    assert cost_s / (load * interval / 1000) < 0.03 and interval.bit_count() == 1


async def test_a_state_that_is_replaced_at_the_same_index_is_no_problem(start):
    a, b = [await start(name, Orders()) for name in "ab"]
    await proxy(a, Orders).create.aio()
    await wait_until(has_problem("Orders.orders", a, b))
    position, snapshot = await a.take_snapshot()
    run_steps(b.restore_steps(position, snapshot.chunks()))
    await wait_until(lambda: not a.status().problems + b.status().problems)


async def test_a_member_without_the_state_of_its_group_answers_no_read(start, monkeypatch):
    node = await start("a", Orders())
    monkeypatch.setattr(type(node.engine), "has_state", False)
    for read in node.query(Orders.encode("look"), Consistency.SERIALIZABLE), node.take_snapshot():
        with pytest.raises(ReadFailed, match="has not received the state"):
            await read


class Steps(StateMachine):
    def __init__(self, step):
        self.step, self.log = step, b""

    def apply(self, entry):
        self.log += entry.command * self.step

    def query(self, request):
        return self.log

    def snapshot(self):
        return BytesSnapshot(self.log)

    def restore(self, data):
        self.log = data


async def test_a_plain_machine_keeps_its_log_and_its_difference_is_a_warning(start):
    a, b = [await start(name, Steps(1), compare=True) for name in "ab"]
    await a.propose(command := b"\xffRYn looks like a header")
    await wait_until(lambda: b.group.monitor.differences.compared_index == 1)
    assert b"".join(b.snapshot()[1].chunks()) == command and not b.status().problems
    c = await start("c", Steps(2), compare=True)
    await wait_until(has_problem("Steps on c is not as on a, b", a, c))
    assert all(each.startswith("warning: ") for each in c.status().problems)


async def test_a_key_that_a_query_looks_up_in_a_defaultdict_does_not_stay(start):
    node = await start("a", orders := Orders())
    assert await proxy(node, Orders).look_up.aio("missing") == []
    assert not orders.orders


async def test_a_command_during_a_hash_is_hashed_later(start, monkeypatch):
    monkeypatch.setattr("consensus.services.checks.monitor.TICK_S", 3600)
    monkeypatch.setattr("consensus.services.checks.hashing.StateHasher.schedule", lambda _: None)
    node = await start("a", Counter())
    group, hashed = node.group, []
    for commands in (2, 0):
        for _ in range(commands):
            await node.propose(Counter.encode("add", amount=1))
            await node._applier.run_between_batches(group.machine.begin_hashing())
        await node._applier.run_between_batches(group.machine.begin_hashing())
        hashed.append((await group.monitor.hasher.finish())[0])
    assert hashed == [1, 2]
