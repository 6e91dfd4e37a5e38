"""Groups of the project's engines for the contract suite."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from consensus.engine import Engine
from consensus.engines.local import LocalEngine, LocalLog
from consensus.engines.native import NativeEngine
from consensus.testing import EngineGroup
from tests.interop import free_ports

NAMES = ("ann", "bob", "cas")


class LocalGroup(EngineGroup):
    names = NAMES

    def __init__(self) -> None:
        self.log = LocalLog()

    def engine(self, name: str) -> Engine:
        return LocalEngine(name, self.log)


class LoopbackGroup(EngineGroup):
    """Members with loopback ports and separate directories."""

    names = NAMES

    def __init__(
        self,
        kind: Callable[..., Engine],
        directory: Path,
        snapshot_entries: int = 10_000,
    ) -> None:
        self.kind = kind
        self.members = {
            name: f"127.0.0.1:{port}"
            for name, port in zip(NAMES, free_ports(len(NAMES)), strict=True)
        }
        self.newcomers: dict[str, str] = {}
        self.directory = directory
        self.snapshot_entries = snapshot_entries

    def engine(self, name: str) -> Engine:
        return self.kind(
            name,
            self.members,
            self.directory / name,
            election_timeout_ms=500,
            heartbeat_interval_ms=50,
            snapshot_entries=self.snapshot_entries,
        )


class NativeGroup(LoopbackGroup):
    """Members of the native engine, which others can join."""

    def __init__(self, directory: Path, snapshot_entries: int = 10_000) -> None:
        super().__init__(NativeEngine, directory, snapshot_entries)

    def address(self, name: str) -> str:
        if name in self.members:
            return self.members[name]
        if name not in self.newcomers:
            (port,) = free_ports(1)
            self.newcomers[name] = f"127.0.0.1:{port}"
        return self.newcomers[name]

    def joining(self, name: str) -> Engine:
        return NativeEngine(
            name,
            {name: self.address(name)},
            self.directory / name,
            join=True,
            election_timeout_ms=500,
            heartbeat_interval_ms=50,
            snapshot_entries=self.snapshot_entries,
        )
