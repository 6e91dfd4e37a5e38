"""Partitions a plain PySyncObj program. Its reads are local, so the first test fails."""

import sys
from pathlib import Path

import httpx

from chaos.api import Control, ElementsWorkload, Launch, Target, check_cell

PROGRAM = Path(__file__).with_name("pysyncobj_set.py")


class SetControl(Control):
    async def role(self):
        async with httpx.AsyncClient(trust_env=False, verify=False) as client:
            return (await client.get(f"http://{self.address}/role")).json()

    async def probe(self, timeout_s=None):
        if await self.role() is None:
            raise ConnectionError("the member knows no leader")

    async def leads(self):
        return await self.role() == "leader"


class PySyncObj(Target):
    name = "pysyncobj"

    def launch(self, member, layout):
        # In each pair of members, the one whose address sorts higher opens the connection, and
        # identifies itself by that address. So each member is given proxy addresses for the peers
        # that sort lower, and the real names of the others.
        # The names use "localhost:...", which sorts higher than every proxy address.
        names = {
            other: addresses.peer.replace("127.0.0.1", "localhost")
            for other, addresses in layout.members.items()
        }
        own = names.pop(member)
        peers = [
            layout.dial[member, other] if name < own else name for other, name in names.items()
        ]
        return Launch([sys.executable, PROGRAM, layout.members[member].client, own, *peers])

    def control(self, address, timeout_s):
        return SetControl(address, timeout_s)


class Elements(ElementsWorkload):
    async def add(self, client, element):
        await client.post(f"/{element}")

    async def read(self, client):
        return (await client.get("/")).json()


class StaleElements(Elements):
    allow_stale_reads = True


def test_reads_are_fresh():
    check_cell(PySyncObj(), Elements, faults="partition", seconds=4)


def test_a_partition_loses_no_write():
    check_cell(PySyncObj(), StaleElements, faults="partition", seconds=4)
