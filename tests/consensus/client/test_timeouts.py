"""A client waits for a distant member, but not for a frozen one."""

import asyncio
import socket

import pytest

from consensus import Client, Replica, proxy
from consensus.client import operations
from consensus.client.surveys import survey
from consensus.launcher.ports import free_addresses
from statemachines import Locks, Queue, consume, hold
from tests.consensus.hosting import slow_links


def members(**answers):
    """Return the arguments of a survey; each member answers after some seconds, or never."""

    async def ask(endpoint):
        delay_s, answer = answers[endpoint]
        await (asyncio.Event().wait() if delay_s is None else asyncio.sleep(delay_s))
        return answer

    return ask, [*answers]


async def test_a_survey_leaves_a_frozen_member_behind():
    found = await survey(*members(frozen=(None, {}), near=(0, {"live": True})), 0.01)
    late = {"error": "frozen did not answer in time", "reason": "timeout"}
    assert found == {"frozen": late, "near": {"live": True}}


async def test_the_error_of_a_dead_member_does_not_end_a_survey():
    found = await survey(*members(dead=(0, {"error": "refused"}), distant=(0.05, {"live": 1})), 0)
    assert found["distant"] == {"live": 1}


async def test_the_patience_of_a_survey_grows_with_the_election_timeout():
    near = 0, {"election_timeout_s": 100_000}
    found = await survey(*members(near=near, distant=(0.05, {"live": True})), 0.001)
    assert found["distant"] == {"live": True}


async def test_operations_do_not_spend_their_timeout_on_a_frozen_member(member, monkeypatch):
    monkeypatch.setattr(operations, "PATIENCE_S", 0.01)
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        endpoints = [f"127.0.0.1:{frozen.getsockname()[1]}", member.address]
        async with Client(endpoints, operation_timeout_s=3600) as client:
            assert [each.live for each in (await client.health()).values()] == [False, True]
            assert [*await client.members()] == ["a"]
            assert await client.transfer_leadership("a") == "a"
            assert await client.save_snapshot("a")


@pytest.mark.slow
async def test_operations_and_recipes_work_over_a_round_trip_of_more_than_3_s(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(slow_links, "DELAY_S", 1.6)
    peer, address = free_addresses(2)
    replica = Replica("a", {"a": peer}, tmp_path, client_address=address)
    replica.replicate(Locks())
    jobs = replica.replicate(Queue())
    async with (
        replica,
        slow_links.slow_link(address) as distant,
        Client([distant], operation_timeout_s=120) as client,
    ):
        await jobs.push.aio("job")

        async def lock():
            async with hold(proxy(client, Locks, timeout_s=60), "a", ttl_s=120, timeout_s=0):
                pass
            return await proxy(replica, Locks).holder.aio("a")

        async def first_job():
            items = []
            jobs = consume(proxy(client, Queue, timeout_s=60), ttl_s=120, idle_s=0)
            async for job in jobs:
                items.append(job.item)
                jobs.close()
            return items

        status, health, leader, holder, items = await asyncio.gather(
            client.status(), client.health(), client.transfer_leadership("a"), lock(), first_job()
        )
        assert status[f"http://{distant}"]["name"] == leader == "a"
        assert health[f"http://{distant}"].ready
        assert (holder, items) == (None, ["job"])
