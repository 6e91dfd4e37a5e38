"""Replicas and clients under gevent, in signal handlers, after a fork and without a main thread."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from consensus.launcher.ports import free_addresses

pytestmark = pytest.mark.slow

START = """
import faulthandler, logging, os, signal, sys, threading, time
from consensus import Replica, Stopped, SyncClient, events, proxy
from statemachines import Locks, hold
from tests.consensus.calls.ledger import Ledger
faulthandler.dump_traceback_later(80, exit=True)
replica = Replica(sys.argv[1], client_address=sys.argv[2], snapshot_entries=20, OPTIONS)
own, locks = replica.replicate(Ledger()), replica.replicate(Locks())
replica.start()
client = SyncClient(sys.argv[2].replace("127.0.0.1", "localhost"))
remote = proxy(client, Ledger, timeout_s=60)
"""
GEVENT = "from gevent import monkey; monkey.patch_all()\nimport gevent\n"


@pytest.fixture
def run(tmp_path):
    def run(program, options=""):
        command = [
            sys.executable,
            "-Xfaulthandler",
            "-Wignore",
            "-c",
            program.replace("OPTIONS", options),
        ]
        done = subprocess.run(
            [*command, *free_addresses(2)],
            cwd=tmp_path,
            env={**os.environ, "PYTHONPATH": str(Path(__file__).parents[3])},
            capture_output=True,
            text=True,
            timeout=100,
        )
        assert done.returncode == 0 and "Traceback" not in done.stderr, done.stderr
        return done.stdout.split()

    return run


@pytest.mark.parametrize("engine", ["native", "pysyncobj"])
def test_greenlets_wait_for_each_other(run, engine):
    program = """
def work(ledger):
    with hold(locks, "a", ttl_s=60):
        return ledger.book("a")
waiting = [gevent.spawn(next, events(each)) for each in (own, remote)]
working = [gevent.spawn(work, each) for each in (own, remote) * 10]
print(sum(each.get() for each in working), *(each.get().value.balance for each in waiting))
replica.backup("backup")
"""
    assert run(GEVENT + START + program, f"engine={engine!r}") == ["210", "1", "1"]


def test_a_worker_thread_passes_on_a_lock_that_gevent_has_patched(run):
    program = """
import threading
from _queue import SimpleQueue
from consensus.storage.jobs import DiskThread
lock, taken, awaited = threading.Lock(), SimpleQueue(), SimpleQueue()
def hold():
    with lock:
        taken.put(None)
        awaited.get()
DiskThread("disk").submit(hold)
taken.get()
gevent.spawn(awaited.put, None)  # it runs when this greenlet waits
print(lock.acquire(timeout=30))
"""
    assert run(GEVENT + program) == ["True"]


@pytest.mark.parametrize("patch", ["", GEVENT], ids=["threads", "gevent"])
def test_signal_handlers_call_and_stop_while_they_interrupt_calls(run, patch):
    program = """
def handle(*_):
    own.book("a")
    if remote.book("a") < 200:
        signal.setitimer(signal.ITIMER_REAL, 0.002)
    else:
        print(own.balance("a"))
        client.close()
        replica.stop()
signal.signal(signal.SIGALRM, handle)
handle()
try:
    while True:
        own.balance("a"), remote.balance("a")
except Stopped:
    print("stopped")
"""
    assert run(patch + START + program) == ["200", "stopped"]


def test_a_signal_handler_stops_the_replica_while_it_interrupts_logging(run):
    program = """
class Interrupted(logging.Handler):
    def emit(self, record):
        if record.name == "root":
            signal.raise_signal(signal.SIGTERM)
signal.signal(signal.SIGTERM, lambda *_: replica.stop())
logging.basicConfig(level=logging.DEBUG, handlers=[Interrupted()])
print(own.book("a"))
logging.info("working")
"""
    assert run(START + program) == ["1"]


def test_calls_and_snapshots_after_the_main_thread_has_ended(run):
    program = """
def work():
    threading.main_thread().join()
    print(own.book("a"), remote.book("a"), replica.save_snapshot() > 0)
    print(*(each["role"] for each in client.status(60).values()))
threading.Thread(target=work).start()
"""
    assert run(START + program) == ["1", "2", "True", "leader"]


@pytest.mark.parametrize("patch", ["", GEVENT], ids=["threads", "gevent"])
def test_forked_children_are_callers_of_their_own(run, patch):
    program = """
faulthandler.cancel_dump_traceback_later()
stream = events(remote)
remote.book("a")
for _ in range(3):
    if not (child := os.fork()):
        signal.alarm(60)
        print(remote.book("a"), next(stream).value.balance)
        client.close()
        sys.exit()
    assert os.waitpid(child, 0)[1] == 0
print(remote.book("a"), next(stream).value.balance)
"""
    assert run(patch + START + program) == ["2", "1", "3", "1", "4", "1", "5", "1"]


def test_a_starved_member_names_the_option(run):
    program = """
messages = []
class Collecting(logging.Handler):
    def emit(self, record):
        messages.append(record.getMessage())
logging.basicConfig(handlers=[Collecting()])
while not any("switch_interval_s=" in each for each in messages):
    pass
print(sys.getswitchinterval())
"""
    assert run(START + program) == ["0.005"]


def test_the_switch_interval_is_set_while_the_member_runs(run):
    program = """
own.book("a")
print(round(sys.getswitchinterval(), 5))
replica.stop()
print(round(sys.getswitchinterval(), 5))
"""
    assert run(START + program, "switch_interval_s=0.0002") == ["0.0002", "0.005"]


def test_a_fork_without_the_hooks_of_python_is_noticed(run):
    program = """
import asyncio
from consensus import Halted, with_options
local = with_options(own, consistency="serializable")
remote.book("a")
for call in own.book, local.balance, lambda name: asyncio.run(own.book.aio(name)):
    if not (child := os.fork()):
        try:
            call("a")
        except Halted:
            replica.stop()
            print(remote.book("a"), flush=True)
        os._exit(0)
    os.waitpid(child, 0)
print(own.book("a"))
"""
    without_hook = """
import os, unittest.mock
with unittest.mock.patch("os.register_at_fork") as register:
    import consensus.runtime.system.forksafety
assert register.called
"""
    assert run(without_hook + START + program) == ["2", "3", "4", "5"]


def test_a_held_lock_keeps_its_client(run):
    program = """
import gc
with hold(proxy(SyncClient(sys.argv[2]), Locks, timeout_s=60), "a", ttl_s=60) as lease:
    gc.collect()
    print(bool(locks.holder("a")), bool(lease.lost))
print(locks.holder("a"))
"""
    assert run(START + program) == ["True", "False", "None"]
