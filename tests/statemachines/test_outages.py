"""While commands cannot run, recipes stop quickly and log little.

Grants and calls last an hour here, so a recipe that waits for either of them hangs.
"""

import asyncio
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest

from consensus import MethodMachine, Removed, command, context, with_options
from consensus.problems import Code
from statemachines import Locks, Queue, Semaphores, consume, hold, singleton, subscribe
from statemachines.recipes import outages, singletons, subscribers
from statemachines.recipes.leases import UNAVAILABLE, Lease
from tests.waiting import wait_until_sync

HOUR_S = 3600
PATIENCE_S = 60

pytestmark = pytest.mark.timeout(120)


class Bell(MethodMachine, label="one"):
    @command
    def ring(self) -> None:
        context.emit("ring")


MACHINES = Bell, Locks, Queue, Semaphores


def proxies(group, member="a"):
    return [with_options(each, timeout_s=HOUR_S) for each in group.callers[member]]


def messages(caplog):
    """Return what the recipes have logged."""
    return [it.getMessage() for it in caplog.records if it.name.startswith("statemachines")]


@pytest.fixture(params=["switch", "no majority"])
def outage(request, replica_group, monkeypatch):
    """Return a group, and a function after which its member "a" runs no commands."""
    is_switch = request.param == "switch"
    group = replica_group(*MACHINES, size=1 if is_switch else 2)
    monkeypatch.setattr(outages, "ANSWER_S", HOUR_S if is_switch else 0.05)
    member = group.replicas["a"]
    yield group, lambda: member.begin_switch("two") if is_switch else group.stop("b", crash=True)
    group.stop(crash=True)
    assert group.problems() == []


def test_holders_and_singletons_leave_without_their_release(outage, monkeypatch):
    group, begin_outage = outage
    _, locks, _, semaphores = proxies(group)
    semaphores.configure("permits", 1)
    running = threading.Event()

    def work(lease):
        running.set()
        lease.wait_lost()

    with (
        hold(locks, "taken", ttl_s=HOUR_S),
        singleton(locks, "taken", work, ttl_s=HOUR_S),
        singleton(locks, "free", work, interval_s=1, ttl_s=HOUR_S),
    ):
        assert running.wait(PATIENCE_S)
        with hold(semaphores, "permits", ttl_s=HOUR_S):
            begin_outage()
        monkeypatch.setattr(outages, "ANSWER_S", HOUR_S)  # the first recipe has used that time


@pytest.mark.parametrize("end", ["close", "break"])
@pytest.mark.parametrize("recipe", ["consume", "subscribe"])
@pytest.mark.slow_variants
def test_a_loop_ends_without_its_last_calls(outage, recipe, end):
    group, begin_outage = outage
    bell, _, jobs, _ = proxies(group)
    bell.ring()
    jobs.push("job")
    loops = {
        "consume": consume(jobs, ttl_s=HOUR_S),
        "subscribe": subscribe(bell, name="ear", ttl_s=HOUR_S),
    }
    received = 0
    for _ in loops[recipe]:
        received += 1
        begin_outage()
        if end == "break":
            break
        loops[recipe].close()
    assert received == 1


def test_a_claim_that_waits_at_the_close_is_returned_after_the_outage(replica_group):
    group = replica_group(*MACHINES, size=1)
    member, (_, _, jobs, _) = group.replicas["a"], proxies(group)
    jobs.push("job")
    member.begin_switch("two")
    consumer = consume(jobs, ttl_s=HOUR_S)
    closing = threading.Thread(
        target=lambda: (wait_until_sync(lambda: is_claiming(member), PATIENCE_S), consumer.close())
    )
    closing.start()
    assert list(consumer) == []
    closing.join()
    member.abort_switch()
    assert next(iter(consume(jobs))).item == "job"


def is_claiming(member):
    return bool(member._get_dispatcher()._running)


@pytest.mark.slow
def test_recipes_end_with_one_message_on_a_removed_member(replica_group, caplog, monkeypatch):
    monkeypatch.setattr(singletons, "RESTART_S", 0)
    group = replica_group(*MACHINES)
    bell, locks, jobs, _ = proxies(group, "c")
    ran = threading.Event()
    with singleton(locks, "job", lambda _: (ran.set(), bell.ring()), interval_s=0.01) as running:
        assert ran.wait(PATIENCE_S)
        group.replicas["a"].remove_member("c")
        assert running._ended.wait(PATIENCE_S)
    for recipe in consume(jobs), subscribe(bell, name="ear"):
        with pytest.raises(Removed):
            list(recipe)
    with pytest.raises(Removed), hold(locks, "other"):
        pass
    (message,) = messages(caplog)
    assert "a singleton cannot run" in message and "removed" in message
    group.forget("c")
    assert group.problems() == []


def test_an_outage_is_logged_once(monkeypatch):
    outage = outages.Outage()
    assert [outage.begins() for _ in range(3)] == [True, False, False]
    monkeypatch.setattr(outages, "QUIET_S", -1)
    assert outage.begins()


class AutomaticBell(Bell, label="one", auto_switch=True):
    pass


class NextBell(Bell, label="two", auto_switch=True, renamed_from="AutomaticBell"):
    pass


@pytest.mark.slow
def test_recipes_wait_quietly_on_a_prepared_member_and_continue_after_the_switch(
    replica_group, caplog, monkeypatch
):
    def begins(outage):
        failures[outage] += 1
        return original(outage)

    def take_lock():
        with hold(locks, "lock"):
            return "held"

    failures, original = Counter(), outages.Outage.begins
    monkeypatch.setattr(outages.Outage, "begins", begins)
    monkeypatch.setattr(subscribers, "RETRY_S", 0.05)
    group = replica_group(AutomaticBell, Locks, Queue, Semaphores)
    group.proxy(AutomaticBell).ring()
    group.proxy(Queue).push("job")
    upgraded = NextBell, Locks, Queue, Semaphores
    group.restart("c", machines=upgraded, wait=False)
    group.replicas["c"].wait_ready(PATIENCE_S)
    # Each call waits for the switch until its timeout, and the recipes then repeat it.
    bell, locks, jobs, _ = (with_options(each, timeout_s=1) for each in group.callers["c"])
    ran = threading.Event()
    with ThreadPoolExecutor(3) as pool, singleton(locks, "job", lambda _: ran.set()):
        try:
            results = [
                pool.submit(take_lock),
                pool.submit(lambda: next(iter(consume(jobs))).item),
                pool.submit(lambda: next(iter(subscribe(bell, name="ear"))).value),
            ]
            wait_until_sync(lambda: sum(n >= 3 for n in [*failures.values()]) == 4, PATIENCE_S)
            assert len(messages(caplog)) == 4
            group.restart("b", machines=upgraded, wait=False)
            assert [each.result(PATIENCE_S) for each in results] == ["held", "job", "ring"]
            assert ran.wait(PATIENCE_S)
        finally:
            group.stop()
            assert {problem.code for problem in group.problems()} <= {Code.LABEL_DIFFERS}


@pytest.mark.slow
def test_a_lock_waits_on_if_the_switch_ends_with_the_timeout_of_its_call(
    replica_group, monkeypatch
):
    async def fail_after_the_switch(lease, call):
        try:
            return await request(lease, call)
        except UNAVAILABLE:
            timed_out.set()
            await asyncio.to_thread(switched.wait, PATIENCE_S)
            raise

    def take_lock():
        with hold(locks, "lock"):
            return "held"

    request, timed_out, switched = Lease._request, threading.Event(), threading.Event()
    monkeypatch.setattr(Lease, "_request", fail_after_the_switch)
    group = replica_group(AutomaticBell, Locks)
    group.proxy(AutomaticBell).ring()
    group.restart("c", machines=(NextBell, Locks), wait=False)
    group.replicas["c"].wait_ready(PATIENCE_S)
    locks = with_options(group.callers["c"][1], timeout_s=1)
    with ThreadPoolExecutor(1) as pool:
        try:
            result = pool.submit(take_lock)
            assert timed_out.wait(PATIENCE_S)
            group.restart("b", machines=(NextBell, Locks), wait=False)
            wait_until_sync(lambda: not outages.awaits_rollout(locks), PATIENCE_S)
            switched.set()
            assert result.result(PATIENCE_S) == "held"
        finally:
            switched.set()
            group.stop()
            assert {problem.code for problem in group.problems()} <= {Code.LABEL_DIFFERS}
