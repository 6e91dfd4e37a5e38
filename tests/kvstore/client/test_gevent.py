"""The blocking client in programs that gevent has patched, as ``gunicorn -k gevent`` does."""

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
