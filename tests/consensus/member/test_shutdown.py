"""A clean shutdown saves the state for the next release, unless a snapshot would lose data."""

import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from consensus import MethodMachine, Replica, command, query
from consensus.errors import SwitchRefused
from consensus.launcher.ports import free_addresses
from consensus.node import lifecycle
from tests.consensus.member.gifts import with_gifts
from tests.waiting import wait_until_sync

WAIT_S = 60


@pytest.fixture
def start(tmp_path):
    members, replicas = {"a": free_addresses(1)[0]}, []

    def start_member(machine, **options):
        replicas.append(replica := Replica("a", members, tmp_path, timeout_s=WAIT_S, **options))
        shop = replica.replicate(machine())
        replica.start()
        return replica, shop

    yield start_member
    for replica in replicas:
        replica.stop()


def release(label, report=None):
    class Shop(MethodMachine, label=label, auto_switch=True):
        def __init__(self):
            self.count = 0

        @command
        def sell(self) -> int:
            self.count += 1
            return self.count

        @query
        def report(self) -> None:
            report()

    return Shop


@pytest.fixture
def reporting(start, monkeypatch):
    """A member with one unsaved command, and a query that runs until ``may_end``."""
    monkeypatch.setattr(lifecycle, "STOP_WAIT_S", 0.01)
    began, may_end = threading.Event(), threading.Event()
    replica, shop = start(release("one", lambda: (began.set(), may_end.wait(WAIT_S))))
    shop.sell()
    with ThreadPoolExecutor() as threads:
        threads.submit(shop.report)
        assert began.wait(WAIT_S)
        yield SimpleNamespace(replica=replica, may_end=may_end, threads=threads)
        may_end.set()


@pytest.mark.slow
def test_a_shutdown_waits_for_a_slow_query(start, reporting, caplog):
    caplog.set_level("INFO", "consensus")
    stop = reporting.threads.submit(reporting.replica.stop)
    wait_until_sync(lambda: stop.done() or "waiting for a running query" in caplog.text, WAIT_S)
    assert not stop.done()
    reporting.may_end.set()
    stop.result(WAIT_S)
    assert start(release("two"))[1].sell() == 2


@pytest.mark.slow
def test_after_an_endless_query_the_same_release_saves(start, reporting, caplog, monkeypatch):
    monkeypatch.setattr(lifecycle, "SAVE_WAIT_S", 0.05)
    reporting.replica.stop()
    assert "Start and stop this release once more" in caplog.text
    start(release("one"))[0].stop()
    assert start(release("two"))[1].sell() == 2


@pytest.mark.parametrize("switches", [False, True])
def test_the_log_is_kept_if_the_last_command_changes_a_class_attribute(start, switches):
    replica, shop = start(with_gifts(is_stored=False))
    for _ in range(10):  # the next command is not among those that are checked
        shop.sell(False)
    assert shop.sell(True) == 1
    if switches:
        with pytest.raises(SwitchRefused):
            replica.begin_switch("two", WAIT_S)
    replica.stop()
    assert start(with_gifts(is_stored=True))[1].sell(False) == 1


@pytest.mark.parametrize("engine", ["native", "pysyncobj"])
def test_an_engine_that_ignores_auto_switch_warns(start, caplog, engine):
    start(release("one"), engine=engine)
    assert ("ignores auto_switch" in caplog.text) is (engine == "pysyncobj")
