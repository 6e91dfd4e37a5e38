"""Targets and engines as users write them, with their mistakes."""

import asyncio
import sys

import attrs

from chaos.api import Control, Launch, ReplicaTarget, Target
from consensus import MemberSettings
from consensus.engines.native import NativeEngine
from examples.extending.shared_log import SharedLogEngine

INVENTORY = "examples.faults.inventory:Inventory"


class HttpControl(Control):
    """It has no timeout of its own, and knows no leader."""

    async def probe(self, timeout_s=None):
        reader, writer = await asyncio.open_connection(*self.address.split(":"))
        try:
            writer.write(b"GET / HTTP/1.0\r\n\r\n")
            await reader.readexactly(1)
        finally:
            writer.close()


class Unconnected(Target):
    """Servers below a shell, which never connect to each other."""

    def launch(self, member, layout):
        host, port = layout.members[member].client.split(":")
        server = [sys.executable, "-m", "http.server", "-b", host, port]
        return Launch(
            ["sh", "-c", '"$@"; exit', "sh", *server, "-d", layout.data_directory(member)]
        )

    def control(self, address, timeout_s):
        return HttpControl(address, timeout_s)


class Misspelled(Unconnected):
    def launch(self, member, layout):
        return layout.membres


class OwnReplica(ReplicaTarget):
    def __init__(self, machine=INVENTORY):
        super().__init__(machine)


class TransferringEngine(SharedLogEngine):
    capabilities = attrs.evolve(SharedLogEngine.capabilities, leadership_transfer=True)


def wrapped_native(settings: MemberSettings) -> NativeEngine:
    return NativeEngine(
        settings.name,
        settings.members,
        settings.directory,
        secret=settings.secret,
        **settings.options,
    )
