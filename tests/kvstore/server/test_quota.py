"""Puts in nested transactions count against the space quota."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from kvstore.client import AsyncClient, EtcdError, rpcs
from kvstore.pb import etcdserverpb_pb2 as pb
from tests.clusters import Cluster, Program

pytestmark = pytest.mark.slow

QUOTA = 16 * 2**20
VALUE = b"x" * 1_000_000


@pytest.fixture
async def clients(tmp_path: Path) -> AsyncIterator[list[AsyncClient]]:
    """One client for each of three members with a small quota."""
    flags = ("--quota-backend-bytes", str(QUOTA))
    with Cluster(Program.kvstore(), tmp_path, flags=flags) as running:
        found = [AsyncClient(member.client, timeout_s=30) for member in running.members]
        yield found
        for client in found:
            await client.close()


def nested(key: str, depth: int = 2) -> pb.TxnRequest:
    """Return a put inside of ``depth`` nested transactions."""
    operation = pb.RequestOp(request_put=pb.PutRequest(key=key.encode(), value=VALUE))
    for _ in range(depth):
        operation = pb.RequestOp(request_txn=pb.TxnRequest(success=[operation]))
    return operation.request_txn


async def refusal(client: AsyncClient, request: pb.TxnRequest) -> str:
    """Run a transaction; return its error, or ""."""
    try:
        await client.connection.call(rpcs.TXN, request)
    except EtcdError as error:
        return str(error)
    return ""


async def test_nested_puts_fill_the_quota(clients: list[AsyncClient]) -> None:
    one, other, _ = clients
    done = 0
    while not (refused := await refusal(one, nested(f"n{done}"))):
        done += 1
        assert done * len(VALUE) < QUOTA, "the quota is never reached"
    assert done > 8
    assert "database space exceeded" in refused
    # While the alarm is raised nothing is put, even where there is space again.
    small = nested("small", 1)
    small.success[0].request_put.value = b"1"
    for client in clients:
        assert "database space exceeded" in await refusal(client, small)
    reads = pb.TxnRequest(success=[pb.RequestOp(request_txn=pb.TxnRequest())])
    assert await refusal(one, reads) == ""
    # Whoever disarms it through one member can put through the others at once.
    await one.delete("n", range_end="o")
    listed = await one.connection.call(rpcs.ALARM, pb.AlarmRequest())
    for alarm in listed.alarms:
        await one.connection.call(
            rpcs.ALARM,
            pb.AlarmRequest(
                action=pb.AlarmRequest.DEACTIVATE, memberID=alarm.memberID, alarm=alarm.alarm
            ),
        )
    assert await refusal(other, small) == ""
