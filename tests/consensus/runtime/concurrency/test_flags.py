"""A wait for a flag ends at its timeout, even if the thread resumes only after that time."""

import signal
import subprocess
import sys
import threading

import pytest

from consensus.runtime.concurrency.threads import Flag

SLOW_SIGNAL_HANDLER = """
import signal, time
from consensus.runtime.concurrency.threads import Flag

signal.signal(signal.SIGALRM, lambda *_: time.sleep(0.2))
signal.setitimer(signal.ITIMER_REAL, 0.02)
print(Flag().wait(0.1))
"""


def test_very_short_timeouts_expire():
    flag = Flag()
    watchdog = threading.Timer(30, flag.set)
    watchdog.start()
    try:
        assert not any(flag.wait(1e-9) for _ in range(2000))
    finally:
        watchdog.cancel()


@pytest.mark.skipif(not hasattr(signal, "setitimer"), reason="needs SIGALRM")
def test_a_timeout_expires_during_a_signal_handler():
    command = [sys.executable, "-c", SLOW_SIGNAL_HANDLER]
    assert subprocess.check_output(command, text=True, timeout=60) == "False\n"
