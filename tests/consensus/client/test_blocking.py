"""Blocking calls of a client, which use a socket in the calling thread."""

import asyncio
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from consensus import OutcomeUnknown, ProposalDropped, Stopped, SyncClient, proxy
from consensus.client import socket_transport
from consensus.client.blocking import POOL_SIZE
from consensus.launcher.cluster import Cluster, Program
from tests.consensus.calls.ledger import Ledger
from tests.consensus.client.relays import losing_responses

SECRET = "the secret of this test group"
BOOK = b"Ledger " + Ledger.encode("book", account="a", amount=777)


@pytest.fixture
def client(member):
    with SyncClient(member.address) as client:
        proxy(client, Ledger, timeout_s=60).book("a", 0)
        yield client


@pytest.fixture
def during_wait(monkeypatch):
    """Functions of which each runs in one wait for a response, as a signal handler would."""
    functions, wait = [], socket_transport._wait

    def interrupted(descriptor, writes, timeout_s):
        if timeout_s and functions:
            functions.pop()()
        return wait(descriptor, writes, timeout_s)

    monkeypatch.setattr(socket_transport, "_wait", interrupted)
    monkeypatch.setattr("consensus.client.blocking.CHECK_S", 60)
    return functions


def test_calls_do_not_need_the_thread_of_the_client(client):
    ledger, released, waits = proxy(client, Ledger, timeout_s=60), threading.Event(), []
    client._get_dispatcher().portal.call_soon(lambda: waits.append(released.wait(60)))
    assert (ledger.book("a"), ledger.balance("a"), client.propose(BOOK, 60).result) == (1, 1, 778)
    assert client.query(b"Ledger " + Ledger.encode("balance", account="a"), timeout_s=60) == 778
    assert waits == []
    released.set()


def test_nested_calls_beyond_the_pool_apply_once(during_wait, client):
    ledger, results = proxy(client, Ledger, timeout_s=60), []
    during_wait += [lambda: results.append(ledger.book("a"))] * POOL_SIZE
    results.append(ledger.book("a"))
    assert sorted(results) == [*range(1, POOL_SIZE + 2)]


def test_each_thread_gets_its_own_results(client):
    with ThreadPoolExecutor(3 * POOL_SIZE) as pool:
        assert [*pool.map(proxy(client, Ledger, timeout_s=60).echo, range(100))] == [*range(100)]


@pytest.mark.parametrize("kind", [KeyboardInterrupt, TimeoutError, ProposalDropped])
def test_the_exception_of_a_signal_handler_is_not_an_outcome(during_wait, client, kind):
    def interrupt():
        raise kind("from the handler")

    during_wait.append(interrupt)
    with pytest.raises(kind, match="from the handler"):
        client.propose(BOOK, 60)
    assert proxy(client, Ledger, timeout_s=60).book("a") in (1, 778)


def test_close_ends_a_waiting_call(during_wait, client, member):
    ledger, released = proxy(client, Ledger, timeout_s=60), threading.Event()
    stopped = threading.Event()
    member.replica._get_dispatcher().portal.call_soon(lambda: stopped.set() or released.wait(60))
    assert stopped.wait(60)
    during_wait.append(client.close)
    with pytest.raises(OutcomeUnknown):
        ledger.book("a")
    released.set()
    with pytest.raises(Stopped):
        ledger.book("a")


def test_no_command_is_sent_over_a_connection_that_ended_while_it_was_idle(client, member):
    member.replica.stop()
    with pytest.raises(ProposalDropped):
        client.propose(BOOK, 0.1)


@pytest.mark.parametrize("secret", [None, SECRET], ids=["plain", "secret"])
@pytest.mark.slow_variants
def test_a_value_may_exceed_the_buffers_of_the_socket(start_members, secret):
    (member,) = start_members(secret=secret)
    with SyncClient(member.address, secret=secret) as client:
        value = "0123456789" * 600_000
        assert proxy(client, Ledger, timeout_s=60).echo(value) == value


async def test_only_a_numbered_command_is_repeated_after_a_lost_response(member):
    def call(address):
        with SyncClient(address) as client:
            assert proxy(client, Ledger, timeout_s=60).book("a") == 1
            with pytest.raises(OutcomeUnknown):
                client.propose(BOOK, 60)

    async with losing_responses(member.address, [b"$encoded", b"$encoded", b",778]"]) as relay:
        await asyncio.to_thread(call, relay)
    assert member.ledger.balance("a") == 778


@pytest.mark.slow
def test_calls_leave_a_frozen_member(tmp_path):
    program = Program.serve(f"{Ledger.__module__}:Ledger", Path(__file__).parents[3])
    with Cluster(program, tmp_path) as cluster, SyncClient(cluster.endpoints) as client:
        ledger = proxy(client, Ledger, timeout_s=3000)  # only the checks can end an attempt
        assert ledger.book("a") == 1
        frozen = cluster.members[client._get_dispatcher().route._current.place]
        frozen.process.send_signal(signal.SIGSTOP)
        try:
            with ThreadPoolExecutor(2) as pool:
                assert sorted(pool.map(ledger.book, "aa")) == [2, 3]
        finally:
            frozen.process.send_signal(signal.SIGCONT)
        with SyncClient(frozen.client) as other:
            assert proxy(other, Ledger, timeout_s=60).book("a") == 4
