"""Named consumers of events."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

from consensus import EventsCompacted, ReadFailed, command, context, proxy
from consensus.services.events import history
from statemachines import SqliteMachine, subscribe, subscriptions, unsubscribe
from tests.statemachines.shop import Shop, Sold, drain, numbers

PATIENCE_S = 60


class Ledger(SqliteMachine):
    @command
    def sell(self, *, numbers: list):
        for number in numbers:
            context.emit(Sold(number))


@pytest.fixture
def small_history(monkeypatch):
    monkeypatch.setattr(history, "EVENTS_MAX", 4)
    monkeypatch.setattr(history, "UNCONSUMED_MAX", 20)


@pytest.mark.slow
@pytest.mark.parametrize("machine", [Shop, Ledger])
@pytest.mark.parametrize("crash", [False, True])
def test_an_unfinished_event_is_delivered_again_after_a_restart(replica_group, machine, crash):
    group = replica_group(machine)
    shop = group.proxy(machine)
    shop.sell(numbers=[1, 2, 3])
    for sale in subscribe(shop, Sold, name="billing"):
        if sale.value == Sold(2):
            break
    assert sale.lease.lost
    group.restart(crash=crash)
    rest = drain(shop)
    assert numbers(rest) == [2, 3] and rest[0].id == sale.id != rest[1].id
    assert numbers(drain(shop, "mail")) == [1, 2, 3] and drain(shop) == []
    assert subscriptions(shop)["billing"]["pending"] == 0


def test_one_loop_at_a_time_gets_the_events(replica_group):
    group = replica_group(Shop, size=1, ports=True)
    shop, remote = group.proxy(Shop), proxy(group.client(), Shop)
    shop.sell(numbers=[1, 2, 3])
    first, second = subscribe(shop, Sold, name="a", ttl_s=3600), subscribe(remote, Sold, name="a")
    with ThreadPoolExecutor(1) as pool:
        for sale in first:
            assert drain(remote, "a") == [] and sale.value == Sold(1)
            waiting = pool.submit(next, iter(second))
            first.close()
        assert waiting.result(PATIENCE_S).value == Sold(2)


def test_a_stalled_loop_is_replaced_and_cannot_move_the_position(replica_group):
    group = replica_group(Shop, size=1)
    shop = group.proxy(Shop)
    shop.sell(numbers=[1, 2])
    stalled = iter(subscribe(shop, Sold, name="a", ttl_s=3600, idle_s=0))
    first = next(stalled)
    group.advance(3600)
    other = iter(subscribe(shop, Sold, name="a", ttl_s=3600))
    assert next(other).id == first.id
    assert list(stalled) == []
    other.close()
    assert numbers(drain(shop, "a")) == [1, 2]


async def test_a_coroutine_gets_later_events(replica_group):
    shop = replica_group(Shop, size=1).proxy(Shop)
    sales = subscribe(shop, Sold, name="a")

    async def collect():
        return [sales.close() or sale async for sale in sales]

    collecting = asyncio.create_task(collect())
    await shop.sell.aio(numbers=[7])
    assert numbers(await collecting) == [7] and drain(shop, "a") == []


def test_unconsumed_events_are_kept_and_their_loss_is_reported(replica_group, small_history):
    group = replica_group(Shop, size=1)
    shop = group.proxy(Shop)
    assert drain(shop) == []
    shop.sell(numbers=[*range(10)])
    group.restart()
    assert "20 events behind" in "".join(group.replicas["a"].status().problems)
    assert numbers(drain(shop)) == [*range(10)]
    shop.sell(numbers=[*range(12)])
    assert "has missed 4 events" in "".join(group.problems())
    with pytest.raises(EventsCompacted, match="skip_missed"):
        drain(shop)
    assert numbers(drain(shop, skip_missed=True)) == [*range(2, 12)]
    assert not group.replicas["a"].status().problems
    shop.sell(numbers=[*range(5)])
    assert unsubscribe(shop, "billing") and not unsubscribe(shop, "billing")
    assert numbers(drain(shop)) == [3, 4]


@pytest.mark.slow
def test_a_restore_keeps_the_ids_of_its_events_and_repeats_no_other(replica_group, tmp_path):
    group = replica_group(Shop, size=1)
    shop = group.proxy(Shop)
    shop.sell(numbers=[1])
    loop = iter(subscribe(shop, Sold, name="billing", ttl_s=3600))
    kept = next(loop)
    group.replicas["a"].backup(tmp_path / "backup")
    for number in range(2, 12):
        shop.sell(numbers=[number])
    before = [next(loop) for _ in range(10)]
    group.restore(tmp_path / "backup", size=1)
    for number in range(20, 30):
        shop.sell(numbers=[number])
    after = [next(loop) for _ in range(11)]
    loop.close()
    assert numbers(after) == [1, *range(20, 30)] and after[0].id == kept.id
    assert before[-1].position < after[1].position
    assert not {each.id for each in before} & {each.id for each in after}


def test_idle_s_also_limits_the_wait_for_a_majority(replica_group, monkeypatch):
    group = replica_group(Shop, size=2, timeout_s=3600)
    group.stop("b")
    monkeypatch.setattr("statemachines.recipes.subscribers.answer_s", lambda *_: 0.05)
    with pytest.raises(ReadFailed):
        drain(group.proxy(Shop, member="a"))
