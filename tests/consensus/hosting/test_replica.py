"""One replica, called as programs call it."""

import asyncio
import contextlib
import logging
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from consensus import (
    CommandFailed,
    CommandTooLarge,
    ConfigError,
    ConsensusError,
    Consistency,
    Halted,
    NotLeader,
    OutcomeUnknown,
    ReadFailed,
    Refused,
    Replica,
    Stopped,
    StorageError,
    with_options,
)
from statemachines import Counter, Locks, Map
from tests.consensus.shop import ORDER, Order, Shop
from tests.interop import free_ports
from tests.waiting import wait_until_sync


@pytest.fixture
def create(tmp_path):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    return lambda *others, **options: Replica(address, others, tmp_path, **options)


@pytest.fixture
def shop(create):
    replica = create(command_bytes_max=10_000)
    shop = replica.replicate(Shop())
    with replica:
        yield shop


def test_methods_are_called_as_on_the_machine(shop):
    assert (shop.place(ORDER), shop.place(order=ORDER), len(shop)) == (1, 2, 2)
    shop.contents()[0].clear()
    assert shop.contents() == ({1: ORDER, 2: ORDER}, {"tea", "cup"})
    assert shop.echo({"refused": "data"}) == {"refused": "data"}
    assert list(shop.echo({"b": 1, "a": 2})) == ["b", "a"]


@pytest.mark.parametrize(
    ("call", "error", "text"),
    [
        (lambda shop: shop.place(Order(ORDER.day, ())), Refused, "the order is empty"),
        (lambda shop: shop.fail("x"), CommandFailed, "KeyError: 'x'"),
        (lambda shop: shop.exit(), CommandFailed, "SystemExit"),
        (lambda shop: shop.fail(1), TypeError, "Shop.fail: 'text' must be str"),
        (lambda shop: shop.place(), TypeError, "missing a required argument: 'order'"),
        (lambda shop: shop.echo(1, 2), TypeError, "too many positional"),
        (lambda shop: shop.echo(1, value=2), TypeError, "multiple values"),
        (lambda shop: shop.echo(object()), TypeError, "cannot be replicated"),
        (lambda shop: shop.echo("x" * 10_000), CommandTooLarge, "at most 10000"),
        (lambda shop: shop.keep_range(), CommandFailed, "Shop.kept: an object of type range"),
        (lambda shop: shop.orders, AttributeError, "@query"),
        (lambda shop: setattr(shop, "orders", {}), AttributeError, "@command"),
    ],
)
def test_errors_reach_the_caller(shop, call, error, text):
    with pytest.raises(error, match=text):
        call(shop)
    assert len(shop) == 0


def test_threads_and_event_loops_call_at_the_same_time(shop):
    async def awaiting():
        return await asyncio.gather(*(shop.place.aio(ORDER) for _ in range(20)))

    def work(number):
        return asyncio.run(awaiting()) if number % 2 else [shop.place(ORDER) for _ in range(20)]

    with ThreadPoolExecutor(6) as pool:
        results = [result for each in pool.map(work, range(6)) for result in each]
    assert sorted(results) == list(range(1, 121))


@pytest.mark.parametrize("snapshot_entries", [2, 1_000])
def test_all_machines_survive_a_restart(create, snapshot_entries):
    for run in (1, 2):
        replica = create(snapshot_entries=snapshot_entries)
        shop, first = replica.replicate(Shop()), replica.replicate(Counter())
        second = replica.replicate(Counter(), "second")
        with replica:
            for _ in range(10):
                results = shop.place(ORDER), first.add(2), second.add(3)
            assert results == (10 * run, 20 * run, 30 * run)
            assert shop.contents()[0][1] == ORDER


def test_data_of_other_machines_is_refused(create):
    def start(machine, name, **options):
        replica = create(**options)
        replica.replicate(machine, name)
        with replica:
            replica.wait_ready()

    start(Counter(), "a")
    with pytest.raises(StorageError, match="'a' is a Counter, not a Map"):
        start(Map(), "a")
    with pytest.raises(StorageError, match="skip_calls"):
        start(Counter(), "b")
    start(Counter(), "b", skip_calls=["a"])


async def test_ready_made_machines_refuse_other_types_and_expire(create):
    replica = create()
    config, locks = replica.replicate(Map()), replica.replicate(Locks())
    async with replica:
        with pytest.raises(TypeError, match="must be JSON"):
            await config.put.aio("a", {1})
        assert (await locks.acquire.aio("disk", "me", ttl_ms=1))["held"]
        wait_until_sync(lambda: locks.holder("disk") is None)


def test_calls_without_a_majority_end(create):
    replica = create(*(f"127.0.0.1:{port}" for port in free_ports(2)))
    counter = replica.replicate(Counter())
    with pytest.raises(ConsensusError, match="not started"):
        counter.add()
    with ThreadPoolExecutor(2) as pool, replica:
        waiting = [pool.submit(counter.add), pool.submit(counter.read)]
        with pytest.raises(NotLeader):
            with_options(counter, timeout_s=0.2).add()
        with pytest.raises(ReadFailed, match="has not received the state"):
            with_options(counter, consistency=Consistency.SERIALIZABLE, timeout_s=0.2).read()
    assert all(isinstance(call.exception(), ConsensusError) for call in waiting)
    with pytest.raises(Stopped):
        counter.add()


def test_wrong_use_names_the_argument(create):
    with pytest.raises(ConfigError, match="name: 'a' is not an address"):
        Replica("a")
    with pytest.raises(ConfigError, match="members: 'http://b:1' is not an address"):
        create("http://b:1")
    replica = create()
    replica.replicate(Counter())
    with pytest.raises(ConfigError, match="name="):
        replica.replicate(Counter())
    with pytest.raises(TypeError, match="not an instance"):
        replica.replicate(Counter)
    with replica, pytest.raises(ConfigError, match="before the replica is started"):
        replica.replicate(Map())


def test_logs_contain_no_arguments(shop, caplog):
    caplog.set_level(logging.DEBUG)
    with pytest.raises(CommandFailed, match="secret"):
        shop.fail("secret")
    with pytest.raises(OutcomeUnknown, match="secret"):
        shop.fail("secret", halt=True)
    with pytest.raises(Halted):
        shop.echo(1)
    assert "KeyError" in caplog.text and "MemoryError" in caplog.text
    assert "secret" not in caplog.text


def test_an_empty_member_takes_less_than_a_megabyte(shop, tmp_path):
    assert len(shop) == 0
    files = []
    for path in tmp_path.rglob("*"):
        with contextlib.suppress(FileNotFoundError):  # the member has just replaced a file
            files.append(path.stat())
    assert 0 < sum(max(each.st_size, each.st_blocks * 512) for each in files) < 1_000_000


AS_ON_MACOS = """
import fcntl, os, select, sys, time
del os.fdatasync, os.posix_fallocate, select.epoll, time.CLOCK_BOOTTIME
fcntl.F_FULLFSYNC, real, full_syncs = 51, fcntl.fcntl, []
def full_sync(descriptor, operation, *rest):
    if operation != 51:
        return real(descriptor, operation, *rest)
    full_syncs.append(os.fsync(descriptor))
fcntl.fcntl = full_sync

from consensus import Halted, Replica
from statemachines import Counter
replica = Replica(sys.argv[1], snapshot_entries=50)
counter = replica.replicate(Counter())
replica.start()
if not os.fork():
    try:
        counter.add()
    except Halted:
        sys.exit(7)
assert os.waitstatus_to_exitcode(os.wait()[1]) == 7
print([counter.add() for _ in range(150)][-1], len(full_syncs) >= 150)
"""


@pytest.mark.slow
def test_without_the_system_calls_that_macos_lacks(tmp_path):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", AS_ON_MACOS, address]
    for total in (150, 300):
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=50)
        assert (done.stdout, done.stderr) == (f"{total} True\n", "")
