"""Waits for a condition of a deployed group."""

import time

from tests.deploy.hosts import TIMEOUT_S

POLL_S = 0.5


def wait_for(find):
    """Return the first true result. Each attempt is expensive, so they are rare."""
    ends_s = time.monotonic() + TIMEOUT_S
    while not (found := find()):
        assert time.monotonic() < ends_s
        time.sleep(POLL_S)
    return found
