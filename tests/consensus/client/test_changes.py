"""Waiting for another result of a query."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from consensus import ReadFailed, Stopped, SyncClient, proxy
from consensus.calls.member.polls import Polls
from consensus.launcher.ports import free_addresses
from consensus.plugins import ResultChange
from tests.consensus.calls.ledger import Ledger
from tests.waiting import wait_until_sync

TIMEOUT_S = 60


@pytest.fixture
def client(member):
    with SyncClient(member.address) as client:
        proxy(client, Ledger, timeout_s=TIMEOUT_S).book("a", 1)
        yield client


@pytest.fixture(params=["blocking", "asyncio"])
def wait(request):
    def wait(client, known, timeout_s):
        change = ResultChange(proxy(client, Ledger), "balance", {"account": "a"}, known)
        if request.param == "blocking":
            return change.wait(timeout_s)
        return asyncio.run(change.wait_async(timeout_s))

    return wait


@pytest.fixture
def polls(monkeypatch):
    """The polls for which the member is waiting."""
    waiting, answer = [], Polls.answer

    async def record(self, node, poll, timeout_s):
        waiting.append(poll)
        try:
            return await answer(self, node, poll, timeout_s)
        finally:
            waiting.remove(poll)

    monkeypatch.setattr(Polls, "answer", record)
    return waiting


def test_a_change_before_the_wait_is_not_missed(client, wait):
    assert wait(client, 0, TIMEOUT_S) == 1


def test_only_another_result_ends_the_wait(client, wait, polls):
    ledger = proxy(client, Ledger, timeout_s=TIMEOUT_S)
    with ThreadPoolExecutor() as pool:
        changed = pool.submit(wait, client, 1, TIMEOUT_S)
        wait_until_sync(lambda: polls, TIMEOUT_S)
        ledger.book("b", 5)
        ledger.book("a", 1)
        assert changed.result() == 2


def test_the_timeout_returns_the_known_result_and_cancels_the_poll(client, wait, polls):
    wait(client, 0, TIMEOUT_S)  # establishes the connection
    assert wait(client, 1, 0.05) == 1
    assert wait(client, 0, TIMEOUT_S) == 1
    wait_until_sync(lambda: not polls, TIMEOUT_S)


def test_closing_the_client_ends_the_wait(client, wait, polls):
    with ThreadPoolExecutor() as pool:
        changed = pool.submit(wait, client, 1, TIMEOUT_S)
        wait_until_sync(lambda: polls, TIMEOUT_S)
        client.close()
        assert isinstance(changed.exception(TIMEOUT_S / 2), Stopped | ReadFailed)


def test_a_wait_without_a_member_fails(wait):
    with SyncClient(free_addresses(1)) as client, pytest.raises(ReadFailed):
        wait(client, 1, 0.05)


def test_a_blocking_wait_does_not_need_the_thread_of_the_client(client):
    released, waits = threading.Event(), []
    client._get_dispatcher().portal.call_soon(lambda: waits.append(released.wait(TIMEOUT_S)))
    assert ResultChange(proxy(client, Ledger), "balance", {"account": "a"}, 0).wait(TIMEOUT_S) == 1
    assert waits == []
    released.set()
