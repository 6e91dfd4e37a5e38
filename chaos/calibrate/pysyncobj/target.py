"""Unmodified PySyncObj as a target, and a client of its members."""

from __future__ import annotations

import asyncio
import importlib.metadata
import json
import sys
import zlib
from typing import Any, Final

import attrs
import grpc

import consensus
from chaos.calibrate.scenario import Refused
from chaos.cluster.rpc import CallFailed, MemberStatus
from chaos.cluster.targets.base import Api, Control, Launch, Layout, Target
from consensus.runtime.net.addresses import split_address

MODULE: Final = "chaos.calibrate.pysyncobj.member"
LINE_BYTES_MAX: Final = 16 * 1024 * 1024
NOT_APPLIED: Final = frozenset({1, 2, 3, 4, 6})
"""FAIL_REASONs after which a command is certainly not applied; others leave the outcome open."""


class PySyncObjClient(Control):
    """A connection to one member, opened by the first call. Calls are made one after another."""

    def __init__(self, address: str, timeout_s: float) -> None:
        super().__init__(address, timeout_s)
        self._lock = asyncio.Lock()
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def add(self, item: str) -> None:
        """Add an item; raise ``Refused`` if it was not added, ``CallFailed`` if that is unknown."""
        reason = (await self._call(op="add", item=item))["reason"]
        if reason in NOT_APPLIED:
            raise Refused(f"fail reason {reason}")
        if reason:
            raise CallFailed(grpc.StatusCode.UNKNOWN, f"fail reason {reason}")

    async def read(self) -> list[str]:
        items: list[str] = (await self._call(op="read"))["items"]
        return items

    async def applied_index(self) -> int:
        return int((await self._call(op="status"))["applied"])

    async def status(self) -> MemberStatus:
        """See ``Control``. Ids are made of addresses, as PySyncObj has none."""
        found = await self._call(op="status")
        own, leader = (zlib.crc32(found[name].encode()) for name in ("self", "leader"))
        return MemberStatus(own, leader if found["leader"] else 0, found["term"], found["applied"])

    async def probe(self, timeout_s: float | None = None) -> None:
        """See ``Control``: a member serves when the library reports that it is ready."""
        found = await self._call(op="status")
        if not found["ready"] or not found["leader"]:
            raise CallFailed(grpc.StatusCode.UNAVAILABLE, "not ready")

    async def close(self) -> None:
        if self._streams is not None:
            self._streams[1].close()
            self._streams = None

    async def _call(self, **request: str) -> dict[str, Any]:
        host, port = split_address(self.address)
        try:
            async with asyncio.timeout(self.timeout_s), self._lock:
                if self._streams is None:
                    self._streams = await asyncio.open_connection(host, port, limit=LINE_BYTES_MAX)
                reader, writer = self._streams
                try:
                    writer.write(json.dumps(request).encode() + b"\n")
                    line = await reader.readline()
                    if not line:
                        raise ConnectionResetError("the member closed the connection")
                except BaseException:
                    await self.close()  # a late response must not answer the next request
                    raise
        except OSError as error:
            raise CallFailed(grpc.StatusCode.UNAVAILABLE, str(error) or "no response") from error
        response: dict[str, Any] = json.loads(line)
        return response


class PySyncObjTarget(Target):
    """Members are processes of ``chaos.calibrate.pysyncobj.member``, started with ``flags``."""

    name = "pysyncobj-stock"
    engine = "pysyncobj"
    api = Api.MACHINE

    def __init__(self, *flags: str) -> None:
        self._flags = flags

    def check(self) -> None:
        """See ``Target``: the library is always installed."""

    def control(self, address: str, timeout_s: float) -> Control:
        return PySyncObjClient(address, timeout_s)

    def link_address(self, source: str, target: str, number: int, peer: str) -> str:
        """See ``Target``. Links are not used: all members dial a peer at the same address."""
        return "127.0.0.1:0"

    def launch(self, member: str, layout: Layout) -> Launch:
        own = layout.members[member]
        peers = [other.peer for name, other in layout.members.items() if name != member]
        return Launch(
            (
                *(sys.executable, "-m", MODULE, "--me", own.peer, "--peers", ",".join(peers)),
                *("--client", own.client, "--data", str(layout.data_directory(member))),
                *self._flags,
            )
        )

    def version(self) -> str:
        return importlib.metadata.version("pysyncobj")


class NativeSyncObjTarget(PySyncObjTarget):
    """The same members on ``consensus.syncobj``."""

    name = "consensus.syncobj"
    engine = "native"

    def launch(self, member: str, layout: Layout) -> Launch:
        return attrs.evolve(
            super().launch(member, layout), environment={"SYNCOBJ_LIBRARY": "native"}
        )

    def version(self) -> str:
        return consensus.__version__
