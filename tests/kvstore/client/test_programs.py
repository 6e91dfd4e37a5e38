"""The blocking client under gevent, in signal handlers and without a main thread."""

import subprocess
import sys

import pytest

PATCH = "from gevent import monkey; monkey.patch_all()\n"
CREATE = """
import os, sys
from kvstore.client import Client
client = Client(sys.argv[1], timeout_s=30)
"""
FORK = "if os.fork(): sys.exit(os.waitstatus_to_exitcode(os.wait()[1]))\n"
USE = """
import gevent
import faulthandler; faulthandler.dump_traceback_later(60, exit=True)
with client.watch("/gevent") as watch, client.lock("/gevent-lock"):
    waiting = gevent.spawn(next, watch)
    gevent.joinall([gevent.spawn(client.put, "/gevent", "v") for _ in range(20)], raise_error=True)
    print(waiting.get().kv.value.decode())
client.close()
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "start",
    [PATCH + CREATE, CREATE + FORK + PATCH, CREATE + "client.get('/')\n" + FORK + PATCH],
    ids=["patched", "preloaded", "used before the fork"],
)
def test_a_waiting_greenlet_lets_the_others_call(server, start):
    command = [sys.executable, "-W", "ignore", "-c", start + USE, server.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=90)
    assert (done.returncode, done.stdout) == (0, "v\n"), done.stderr
    assert "Traceback" not in done.stderr


AT_THE_END = """
from consensus.runtime.concurrency.exits import call_last

def show_threads():
    print([it.f_code.co_name for it in sys._current_frames().values() if "gevent" in str(it)])

client.get("/a")
call_last(show_threads)
"""


@pytest.mark.slow
def test_under_gevent_exit_handlers_can_call_and_then_no_thread_is_in_a_hub(server):
    handler = "import atexit; atexit.register(lambda: print(client.get('/missing')))\n"
    command = [sys.executable, "-c", PATCH + handler + CREATE + AT_THE_END, server.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=90)
    assert (done.returncode, done.stdout) == (0, "None\n[]\n"), done.stderr


INTERRUPTED = """
import signal, threading
handled = []
def handle(*_):
    handled.append(client.get("/a"))
    if len(handled) < 100:
        signal.setitimer(signal.ITIMER_REAL, 0.001)
signal.signal(signal.SIGALRM, handle)
handle()
while len(handled) < 100:
    client.get("/a")

def work():
    threading.main_thread().join()
    with Client(sys.argv[1].replace("127.0.0.1", "localhost"), timeout_s=30) as late:
        client.put("/a", "v")
        print(late.get("/a").value.decode())
threading.Thread(target=work).start()
"""


@pytest.mark.slow
def test_calls_in_signal_handlers_and_after_the_main_thread(server):
    command = [sys.executable, "-c", CREATE + INTERRUPTED, server.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=90)
    assert (done.returncode, done.stdout) == (0, "v\n"), done.stderr
