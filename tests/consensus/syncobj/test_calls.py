"""Calls, their errors, and ticks."""

from __future__ import annotations

import asyncio
import datetime
import os
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Any

import pytest

from consensus.syncobj import (
    FAIL_REASON,
    SyncObjConf,
    SyncObjException,
    replicated_sync,
)
from tests.consensus.syncobj.nodes import (
    SYNC,
    TIMEOUT_S,
    Items,
    Nodes,
    outcome,
    wait,
)


class NotLoadable:
    def __reduce__(self) -> Any:
        return int, ("no number",)


def test_errors_reach_the_caller_and_the_member_continues(nodes: Nodes) -> None:
    node = nodes.start(0)
    with pytest.raises(ZeroDivisionError):
        node.divide(0, **SYNC)
    error, reason = outcome(node.divide, "0")
    assert (type(error), reason) == (TypeError, FAIL_REASON.REQUEST_DENIED)
    with pytest.raises(TypeError, match=r"Items\.add\(\): too many"):
        node.add(1, 2)
    with pytest.raises(TypeError, match="pickle"):
        node.add(threading.Lock())
    with pytest.raises(ValueError, match="no number"):
        node.add(NotLoadable(), **SYNC)
    with pytest.raises(SystemExit):
        node.exit(**SYNC)
    day = datetime.date(2024, 2, 29)
    node.add(day, callback=lambda *_: 1 / 0)
    assert outcome(node.add, {1j}) == (2, FAIL_REASON.SUCCESS)
    nodes.stop()
    assert nodes.cluster(1)[0].items == [day, {1j}]


def test_outcomes_without_a_leader(nodes: Nodes) -> None:
    node = nodes.start(0, 3, commandsQueueSize=2)
    with pytest.raises(SyncObjException) as raised:
        node.add(1, sync=True, timeout=0.01)
    assert raised.value.errorCode == "Timeout"
    reasons = []
    node.add(2, callback=lambda _, reason: reasons.append(reason))
    assert outcome(node.add, 3) == (None, FAIL_REASON.QUEUE_FULL)
    nodes.stop()
    assert reasons == [FAIL_REASON.DISCARDED]
    assert outcome(node.add, 4) == (None, FAIL_REASON.DISCARDED)
    node = nodes.start(0, 3, commandsWaitLeader=False)
    assert outcome(node.add, 5) == (None, FAIL_REASON.MISSING_LEADER)


def test_waiting_in_a_replicated_method_is_refused(nodes: Nodes) -> None:
    class Nested(Items):
        @replicated_sync(timeout=TIMEOUT_S)
        def nested(self) -> None:
            self.add(1, sync=True)

    with pytest.raises(SyncObjException, match="cannot wait"):
        nodes.start(0, kind=Nested).nested()


async def test_manual_ticks_run_callbacks_in_the_thread_of_a_running_loop(nodes: Nodes) -> None:
    events: list[Any] = []
    node = nodes.start(
        0,
        autoTick=False,
        onReady=lambda: events.append("ready"),
        onStateChanged=lambda *states: events.append(states),
    )
    loop = asyncio.get_running_loop()
    wait(lambda: node.doTick() or node.isReady())
    node.add(1, callback=lambda *_: events.append(threading.current_thread()))
    wait(lambda: node.doTick(0.01) or node.items)
    assert events == [(0, 2), "ready", threading.current_thread()]
    assert asyncio.get_running_loop() is loop


def test_slow_constructor_does_not_overwrite_restored_state(nodes: Nodes) -> None:
    class Slow(Items):
        def __init__(self, *args: Any) -> None:
            super().__init__(*args)
            time.sleep(0.3)
            self.items = []

    nodes.start(0).add(1, **SYNC)
    nodes.stop()
    assert nodes.start(0, kind=Slow).add(2, **SYNC) == 2


def test_address_or_directory_in_use_is_reported(nodes: Nodes) -> None:
    nodes.start(0).waitReady()
    with pytest.raises(SyncObjException, match="use another directory"):
        nodes.start(0)
    with pytest.raises(SyncObjException, match="BindError"):
        nodes.start(0, journalFile=None, maxBindRetries=1).waitBinded()
    with pytest.raises(SyncObjException, match="BindError"):
        nodes.start(0, journalFile=None, maxBindRetries=2, bindRetryTime=0.01, autoTick=False)


@pytest.mark.parametrize(
    "setting",
    [
        {"raftMinTimeout": 0.1},
        {"autoTickPeriod": "1"},
        {"deserializer": print},
        {"tcp_keepalive": 5},
    ],
)
def test_invalid_setting_is_named(setting: dict[str, Any]) -> None:
    with pytest.raises(AssertionError, match=next(iter(setting))):
        SyncObjConf(**setting).validate()


@pytest.mark.slow
@pytest.mark.parametrize("auto_tick", [True, False])
def test_program_needs_no_optional_package_and_ends_without_destroy(
    nodes: Nodes, tmp_path: Path, auto_tick: bool
) -> None:
    program = f"""
import sys
sys.modules.update(dict.fromkeys(["pysyncobj", "click", "httpx", "uvloop", "grpc"]))
from consensus.syncobj import SyncObj, SyncObjConf, batteries, convert, syncobj_admin
counter = batteries.ReplCounter()
node = SyncObj({nodes.addresses[0]!r}, [], SyncObjConf(autoTick={auto_tick}), [counter])
counter.add(5, sync={auto_tick})
while not counter.get():
    node.doTick(0.01)
print(counter.get())
"""
    abandoned = tmp_path / f"raftyard-syncobj-{os.getuid()}-killed"
    (abandoned / "wal").mkdir(parents=True)
    done = subprocess.run(
        [sys.executable, "-W", "always::ResourceWarning", "-c", program],
        env={**os.environ, "TMPDIR": str(tmp_path)},
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert (done.returncode, done.stdout, done.stderr) == (0, "5\n", "")
    assert list(tmp_path.iterdir()) == []
