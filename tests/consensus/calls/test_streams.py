"""The ends and limits of watches, events and observed status."""

import asyncio
import contextlib
from concurrent.futures import ThreadPoolExecutor

import attrs
import pytest

from consensus import (
    Client,
    EventsCompacted,
    Halted,
    InvalidCommand,
    Node,
    ReadFailed,
    Replica,
    Stopped,
    SyncClient,
    events,
    observe,
    proxy,
)
from consensus.engines.local import LocalEngine
from consensus.launcher.ports import free_addresses
from tests.consensus.calls.ledger import Ledger
from tests.waiting import wait_until_sync


@pytest.fixture(params=["replica", "client"])
def caller(request, member):
    with SyncClient(member.address) as client:
        yield client if request.param == "client" else member.replica


@pytest.fixture
def ledger(caller):
    return proxy(caller, Ledger, timeout_s=60)


@pytest.mark.parametrize("after", [None, 0])
def test_a_subscriber_that_falls_behind_the_history_is_told(ledger, monkeypatch, after):
    monkeypatch.setattr("consensus.services.events.history.EVENTS_MAX", 10)
    with events(ledger, after=after) as stream:
        ledger.announce("x", 11)
        for _ in range(2):
            with pytest.raises(EventsCompacted):
                next(stream)


def test_a_slow_watcher_gets_the_latest_result(ledger):
    ledger.book("a")
    balances = ledger.balance.watch("a")
    assert next(balances) == 1
    assert [ledger.book("a") for _ in range(3)][-1] == next(balances)


async def test_a_cancelled_read_loses_no_event(ledger):
    async with events(ledger) as stream:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(stream), 0.01)
        await ledger.announce.aio("x")
        assert (await anext(stream)).value == "x"


def test_close_ends_a_loop_and_stop_raises_in_it(caller, ledger):
    first, second = events(ledger), events(ledger)
    with ThreadPoolExecutor(2) as pool:
        closed, stopped = pool.submit(list, first), pool.submit(list, second)
        ledger.echo(None)
        first.close()
        assert closed.result(60) == []
        caller.close() if isinstance(caller, SyncClient) else caller.stop()
        assert isinstance(stopped.exception(60), Stopped)


def test_forgotten_streams_leave_nothing_in_the_member(member, ledger):
    loop = member.replica._get_dispatcher().portal.loop
    before, streams = len(asyncio.all_tasks(loop)), [events(ledger) for _ in range(30)]
    for stream in streams:
        with pytest.raises(TimeoutError):
            stream.get(0)
    wait_until_sync(lambda: len(asyncio.all_tasks(loop)) > before + 20)
    streams.clear()
    wait_until_sync(lambda: len(asyncio.all_tasks(loop)) < before + 10)


def test_a_halt_is_observed(member, caller):
    statuses, dispatcher = observe(caller), member.replica._get_dispatcher()
    assert next(statuses).is_leader
    dispatcher.portal.call_soon(lambda: dispatcher.route.node.halt("the disk is full"))
    status = statuses.get(60)
    assert (status.halted, status.is_leader) == ("the disk is full", False)
    if caller is member.replica:
        with pytest.raises(Halted):
            next(statuses)


@pytest.mark.slow
def test_changes_of_the_group_are_observed_and_streams_survive_a_rebuild(start_members):
    a, b, _ = start_members("abc")
    statuses, stream = observe(a.replica), events(a.ledger)
    leader = a.replica.transfer_leadership()
    assert any(status.leader == leader for status in statuses)
    with pytest.raises(TimeoutError):
        stream.get(0)
    a.replica.rebuild()
    b.ledger.announce("rebuilt")
    assert stream.get(60).value == "rebuilt"
    b.replica.add_member("d", free_addresses(1)[0], learner=True)
    assert any(status.learners == ("d",) for status in statuses)


def test_mistakes_are_named(caller, ledger):
    with pytest.raises(TypeError, match="only a query"):
        ledger.book.watch("a")
    with pytest.raises(TypeError, match="after="):
        events(ledger, 5)
    with pytest.raises(TypeError, match="replicate"):
        events(Ledger())
    with pytest.raises(InvalidCommand, match="Ledger"):
        events(proxy(caller, Ledger, "legder"))
    with SyncClient(free_addresses(1)) as nobody, pytest.raises(ReadFailed, match="reached"):
        events(proxy(nobody, Ledger, timeout_s=0.05))


async def test_a_status_that_changes_back_at_once_does_not_end_the_stream(monkeypatch):
    async def lose_and_find_the_leader():
        leaderless = attrs.evolve(node.engine.status(), leader=None)
        monkeypatch.setattr(node.engine, "status", lambda: leaderless)
        asyncio.get_running_loop().call_soon(monkeypatch.undo)
        yield leaderless

    async with Node(Ledger(), LocalEngine("a")) as node, observe(node) as statuses:
        monkeypatch.setattr(node, "watch_status", lose_and_find_the_leader)
        assert [(await anext(statuses)).leader for _ in range(3)] == ["a", None, "a"]


def test_streams_notice_that_the_group_was_restored(member, tmp_path):
    member.ledger.book("a")
    member.replica.backup(tmp_path / "backup")
    assert [member.ledger.book("a") for _ in range(3)] == [2, 3, 4]
    with SyncClient(member.address) as client:
        ledger = proxy(client, Ledger, timeout_s=60)
        watches, stream = [ledger.balance.watch("a") for _ in range(3)], events(ledger)
        for balances in watches:
            assert next(balances) == 4
            with pytest.raises(TimeoutError):
                balances.get(0)
        member.replica.stop()
        options = {"client_address": member.address, "restore": tmp_path / "backup"}
        restored = Replica(*free_addresses(1), directory=tmp_path / "restored", **options)
        restored.replicate(Ledger())
        with restored:
            assert [balances.get(60) for balances in watches] == [1, 1, 1]
            with pytest.raises(EventsCompacted, match="restored"):
                stream.get(60)


def test_a_stream_that_moves_between_event_loops_repeats_no_event(member):
    client, other = Client(member.address), asyncio.new_event_loop()

    async def subscribe():
        stream = await events(proxy(client, Ledger, timeout_s=60)).__aenter__()
        with pytest.raises(TimeoutError):
            await stream.get_async(0)
        return stream, client._get_dispatcher()

    async def read():
        async with client:
            return (await stream.get_async(60)).value

    with contextlib.closing(other):
        stream, first = other.run_until_complete(subscribe())
        member.ledger.announce("one")
        assert asyncio.run(read()) == "one"
        other.run_until_complete(asyncio.wait(first.portal._tasks))
        other.run_until_complete(first.route.close())
    member.ledger.announce("two")
    assert asyncio.run(read()) == "two"
