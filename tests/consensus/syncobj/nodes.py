"""A replicated list, and clusters of it in this process."""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from consensus.syncobj import SyncObj, SyncObjConf, replicated
from consensus.syncobj.decorators import AsyncResult
from tests.interop import free_ports
from tests.waiting import wait_until_sync

TIMEOUT_S = 60.0
SYNC = {"sync": True, "timeout": TIMEOUT_S}


class Items(SyncObj):
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.items: list[Any] = []

    @replicated
    def add(self, item: Any) -> int:
        self.items.append(item)
        return len(self.items)

    @replicated
    def divide(self, divisor: int) -> float:
        return 1 / divisor

    @replicated
    def exit(self) -> None:
        sys.exit(3)


def wait(condition: Callable[[], Any]) -> None:
    wait_until_sync(condition, TIMEOUT_S)


def outcome(call: Callable[..., Any], *args: Any) -> tuple[Any, int | None]:
    """Return what the callback of a call receives."""
    result = AsyncResult()
    call(*args, callback=result.onResult)
    assert result.event.wait(TIMEOUT_S)
    return result.result, result.error


def leader_of(nodes: list[Any]) -> Any:
    """Wait until all nodes follow one of them, and return it."""
    found: list[Any] = []

    def agree() -> bool:
        found[:] = [
            one for one in nodes if all(each._getLeader() == one.selfNode for each in nodes)
        ]
        return bool(found)

    wait(agree)
    return found[0]


class Nodes:
    """Starts nodes by number. ``settings`` apply to all of them."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.addresses = [f"127.0.0.1:{port}" for port in free_ports(5)]
        self.settings: dict[str, Any] = {}
        self.durable = True
        self._started: list[SyncObj] = []

    def start(
        self,
        number: int | None,
        size: int = 1,
        kind: Any = Items,
        consumers: Any = (),
        **settings: Any,
    ) -> Any:
        """Start a node whose partners are the first ``size`` addresses; None: a read-only one."""
        journal = self.directory / f"journal{number}" if self.durable else None
        conf = SyncObjConf(**{"journalFile": journal, **self.settings, **settings})
        own = None if number is None else self.addresses[number]
        self._started.append(kind(own, self.addresses[:size], conf, consumers))
        return self._started[-1]

    def cluster(self, size: int, **settings: Any) -> list[Any]:
        """Start members, and wait until they are ready."""
        self.settings.update(settings)
        members = [self.start(number, size) for number in range(size)]
        wait(lambda: all(member.isReady() for member in members))
        return members

    def stop(self) -> None:
        while self._started:
            self._started.pop().destroy_synchronous()


def compact(*members: Any) -> None:
    """Add enough batches that a compaction removes entries, and compact."""
    for number in range(70):
        members[0].add(number, **SYNC)
    for member in members:
        wait(lambda member=member: member.raftLastApplied == members[0].raftLastApplied)
        member.forceLogCompaction()
    wait(lambda: all(member.getStatus()["log_len"] == 1 for member in members))
