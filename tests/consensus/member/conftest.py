import contextlib

import pytest

from consensus import Node
from consensus.deployment.versions import admission
from consensus.engines.local import LocalEngine, LocalLog
from consensus.services.checks import hashing, monitor
from consensus.services.reports import exchange
from tests.waiting import wait_until


@pytest.fixture
def frequent_checks(monkeypatch):
    monkeypatch.setattr(monitor, "TICK_S", 0.01)
    monkeypatch.setattr(monitor, "IDLE_HASH_DELAY_MS", 10)
    monkeypatch.setattr(hashing, "INTERVAL_MS_MIN", 32)
    monkeypatch.setattr(hashing, "INTERVAL_MS_MAX", 32)
    monkeypatch.setattr(exchange, "INTERVAL_S", 0.05)
    monkeypatch.setattr(admission, "START_S", 0)


@pytest.fixture
async def start(frequent_checks):
    """Starts a further member of one group in memory, whose checks run often."""
    log = LocalLog()
    async with contextlib.AsyncExitStack() as stack:

        async def start(name, machine, **options):
            node = Node(machine, LocalEngine(name, log), **options)
            await stack.enter_async_context(node)
            await wait_until(node.group.monitor.exchange.known.is_set)
            return node

        yield start
