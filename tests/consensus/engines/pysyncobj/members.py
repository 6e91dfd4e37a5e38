"""Three members on the PySyncObj engine."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from consensus import (
    Node,
)
from consensus.engines.pysyncobj import PySyncObjEngine
from consensus.testing import RecordingMachine
from tests.interop import free_ports
from tests.waiting import wait_until

NAMES = ("ann", "bob", "cas")
PASSWORD = "the password of these members"


class Trio:
    """Three members on loopback."""

    def __init__(self, directory: Path, **settings: Any) -> None:
        ports = free_ports(3)
        self.members = {name: f"127.0.0.1:{port}" for name, port in zip(NAMES, ports, strict=True)}
        self.directory = directory
        self.settings = {"election_timeout_ms": 600, "heartbeat_interval_ms": 50, **settings}
        self.nodes: dict[str, Node] = {}

    async def start(self, name: str, machine: RecordingMachine | None = None) -> Node:
        engine = PySyncObjEngine(name, self.members, self.directory / name, **self.settings)
        node = Node(machine or RecordingMachine(), engine)
        await node.start()
        self.nodes[name] = node
        return node

    async def stop(self, *names: str) -> None:
        for name in names:
            await self.nodes.pop(name).stop()

    async def leader(self) -> Node:
        def agreed() -> bool:
            found = {node.status().engine.leader for node in self.nodes.values()}
            return len(found) == 1 and found <= self.nodes.keys()

        await wait_until(agreed, 20.0, "one leader")
        name = next(iter(self.nodes.values())).status().engine.leader
        assert name is not None
        return self.nodes[name]

    async def follower(self) -> Node:
        leader = await self.leader()
        return next(node for node in self.nodes.values() if node is not leader)

    async def caught_up(self, index: int) -> None:
        await wait_until(
            lambda: all(node.status().applied_index >= index for node in self.nodes.values()), 30.0
        )


@asynccontextmanager
async def trio(directory: Path, start: bool = True, **settings: Any) -> AsyncIterator[Trio]:
    group = Trio(directory, **settings)
    try:
        if start:
            for name in NAMES:
                await group.start(name)
            await group.leader()
        yield group
    finally:
        for node in group.nodes.values():
            await node.stop()


def recording(node: Node) -> RecordingMachine:
    assert isinstance(node.machine, RecordingMachine)
    return node.machine


def damage(directory: Path, pattern: str) -> str:
    """Change a byte in the first file that matches ``pattern``; return its name."""
    path = sorted(directory.glob(pattern))[0]
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 0xFF
    path.write_bytes(data)
    return path.name
