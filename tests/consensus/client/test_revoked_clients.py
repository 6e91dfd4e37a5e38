"""A client that is refused after it has worked says so once, and keeps retrying."""

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from consensus import MethodMachine, SyncClient, command, context, create_credential, proxy, query
from consensus.client.failures import TIMEOUT, Failure, Reason
from consensus.client.refusals import Refusals
from statemachines import Locks, Queue, consume, hold, subscribe
from tests.waiting import wait_until_sync

OLD, NEW = "the old secret of this test", "the new secret of this test"
WARNING = "no longer accepted"
WAIT_S = 90


class Bell(MethodMachine):
    def __init__(self):
        self.rings = 0

    @command
    def ring(self) -> None:
        self.rings += 1
        context.emit(self.rings)

    @query
    def count(self) -> int:
        return self.rings


def work(client, note):
    consumer = consume(proxy(client, Queue, timeout_s=WAIT_S))
    consumer.run(lambda item: note(item) and consumer.close())


def watch(client, note):
    for count in proxy(client, Bell, timeout_s=WAIT_S).count.watch():
        if note(count):
            return


def follow(client, note):
    subscription = subscribe(proxy(client, Bell, timeout_s=WAIT_S), name="follower")
    subscription.run(lambda event: note(event) and subscription.close())


def wait_for_lock(client, note):
    locks = proxy(client, Locks, timeout_s=WAIT_S)
    with hold(locks, "door"):
        assert note("held")


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_each_kind_of_waiter_warns_once_and_resumes(replica_group, caplog):
    group = replica_group(Bell, Queue, Locks, ports=True, secret=OLD, timeout_s=WAIT_S)
    bell, jobs, locks = map(group.proxy, (Bell, Queue, Locks))
    endpoints = [*map(group.client_address, group.names)]
    held = locks.acquire("door", "test", ttl_ms=3_600_000)
    waiters, seen, is_restored = (work, watch, follow, wait_for_lock), set(), threading.Event()

    def run(waiter, client):
        waiter(client, lambda _: seen.add(waiter) or is_restored.is_set())

    def restart_with(secret):
        group.stop()
        for name in group.names:
            group.start(name, wait=False, secret=secret)
        group.settle()

    def refusals():
        return caplog.text.count(WARNING)

    with ThreadPoolExecutor(len(waiters)) as threads, contextlib.ExitStack() as clients:
        running = [
            threads.submit(run, each, clients.enter_context(client))
            for each in waiters
            for client in [SyncClient(endpoints, secret=create_credential(OLD))]
        ]
        jobs.push("first")
        wait_until_sync(lambda: bell.ring() or len(seen) == len(waiters) - 1, WAIT_S)
        wait_until_sync(lambda: locks.holder("door")["waiters"], WAIT_S)
        group.restart()
        assert not refusals()
        restart_with(NEW)
        wait_until_sync(lambda: refusals() == len(waiters), WAIT_S)
        restart_with(OLD)
        is_restored.set()
        jobs.push("second"), bell.ring(), locks.release("door", held["token"])
        for each in running:
            each.result(WAIT_S)
    assert refusals() == len(waiters)
    assert "it may require another secret" in caplog.text
    assert "failed authentication" in caplog.text


@pytest.mark.parametrize(
    ("dials", "warnings"),
    [
        ("a- b- a- b-", 0),  # the calls of a client that has never worked raise the error
        ("a+ a? b? a? b?", 0),
        ("a+ a- b- a- b- a? b-", 1),
        ("a+ a- b? a-", 1),
        ("a+ a- b+ a- b+ a- b+", 0),
        ("a+ a- b~ a- b~ a- b~ a-", 1),
        ("a~ a- b-", 1),
        ("a+ a- b- a+ a- b-", 2),
        ("a+ a- b- a~ a- b-", 2),
    ],
)
def test_a_series_of_refusals_causes_one_warning(dials, warnings, caplog):
    """An endpoint serves (+), has no leader (~), refuses (-) or does not answer (?)."""
    refusals = Refusals(["a", "b"])
    for endpoint, outcome in dials.split():
        if outcome in "+~":
            refusals.note_accepted(endpoint, serves=outcome == "+")
        else:
            refused = Failure(Reason.REFUSED, "refuses")
            refusals.note_failure(endpoint, refused if outcome == "-" else TIMEOUT)
    assert caplog.text.count(WARNING) == warnings
