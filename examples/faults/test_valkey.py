"""Valkey replicates asynchronously, so both tests fail: with a stale read, and a lost write."""

import valkey.asyncio

from chaos.api import Control, ElementsWorkload, Launch, Target, check_cell


class ValkeyControl(Control):
    async def replication(self):
        async with valkey.asyncio.from_url(f"valkey://{self.address}") as client:
            return await client.info("replication")

    async def probe(self, timeout_s=None):
        if (await self.replication()).get("master_link_down_since_seconds") == -1:
            raise ConnectionError("the replica has not yet copied the primary's data")

    async def leads(self):
        return (await self.replication())["role"] == "master"


class Valkey(Target):
    name = "valkey"
    has_peer_port = False

    def launch(self, member, layout):
        host, port = layout.members[member].client.split(":")
        command = ["valkey-server", "--bind", host, "--port", port, "--appendonly", "yes"]
        command += ["--dir", layout.data_directory(member), "--repl-diskless-sync-delay", 0]
        command += ["--set-proc-title", "no"]  # chaos finds orphans by their environment
        if member != "n1":
            command += ["--replicaof", *layout.dial[member, "n1"].split(":")]
        return Launch(command)

    def control(self, address, timeout_s):
        return ValkeyControl(address, timeout_s)


class Elements(ElementsWorkload):
    refusals = (valkey.ReadOnlyError,)
    errors = (valkey.ValkeyError,)

    def connect(self, address, timeout_s):
        return valkey.asyncio.from_url(f"valkey://{address}", decode_responses=True)

    async def add(self, client, element):
        await client.sadd("elements", element)

    async def read(self, client):
        return await client.smembers("elements")


def replicate(cluster, member, primary):
    source = cluster.address(primary, source=member).split(":") if primary else ["NO", "ONE"]
    with valkey.from_url(f"valkey://{cluster.address(member)}") as client:
        client.replicaof(*source)


def promote_a_replica(cluster):
    cluster.isolate("n1")
    cluster.wait_for_calls(200)  # n1 still acknowledges writes
    replicate(cluster, "n2", None)
    replicate(cluster, "n3", "n2")
    replicate(cluster, "n1", "n2")
    cluster.heal()


def test_reads_are_fresh():
    check_cell(Valkey(), Elements, faults="partition", seconds=4)


def test_a_failover_loses_no_write():
    check_cell(Valkey(), Elements, faults=promote_a_replica, seconds=4)
