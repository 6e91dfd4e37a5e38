"""Jumps of the wall clock, by up to a year, affect no leases, tokens and revisions."""

from __future__ import annotations

import asyncio
import secrets
import time
from pathlib import Path

import attrs
import pytest

from kvstore.client import AsyncClient, LeaseLost
from kvstore.pb import etcdserverpb_pb2 as pb
from tests.clusters import Clocked, Cluster, MemberProcess, Program
from tests.kvstore.auth.member import CHEAP, Raw, add_users
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

TTL_S = 5
KEPT_S = 3.0
HOUR_MS = 3_600_000
JUMPS_MS = tuple(
    sign * hours * HOUR_MS for hours in (1, 24, 365 * 24) for sign in (1, -1)
)  # an hour, a day, a year
JUMPING_S = 4.0
PATIENCE_S = 30.0


async def leader_of(cluster: Cluster) -> MemberProcess:
    async with AsyncClient(cluster.endpoints, dial_timeout_s=PATIENCE_S) as client:
        statuses = [await client.status(endpoint) for endpoint in cluster.endpoints]
    leader = next(each.leader for each in statuses)
    ids = [each.header.member_id for each in statuses]
    return cluster.members[ids.index(leader)]


@attrs.define
class Watched:
    """The times of writes and renewals, and the errors found; on the test's monotonic clock."""

    client: AsyncClient
    kept_alive: int
    granted_at: float
    renewed_at: float
    written_at: dict[int, float] = attrs.field(factory=dict)
    wrong: list[str] = attrs.field(factory=list)

    async def step(self, leader: str) -> None:
        """Write, renew, and check everything once."""
        began = time.monotonic()
        answer = await self.client.put("/written", "")
        self.written_at[answer.header.revision] = began
        began = time.monotonic()
        try:
            await self.client.lease_keepalive(self.kept_alive)
            self.renewed_at = began
        except LeaseLost:
            if time.monotonic() < self.renewed_at + TTL_S:
                self.wrong.append("the lease that is kept alive was lost")
        await self.check(leader)

    async def check(self, leader: str) -> int:
        """Check leases and history; return the compact revision."""
        for key, until in (
            ("/left-alone", self.granted_at + TTL_S),
            ("/kept-alive", self.renewed_at + TTL_S),
        ):
            there = (await self.client.range(key)).kvs
            if not there and time.monotonic() < until:
                self.wrong.append(f"{key} is gone {until - time.monotonic():.2f} s early")
        compacted = (await self.client.hash_kv(leader)).compact_revision
        now = time.monotonic()
        for revision, began in self.written_at.items():
            if revision <= compacted and began > now - KEPT_S:
                self.wrong.append(f"revision {revision} was compacted at {now - began:.2f} s")
        return compacted


async def test_leases_and_compaction_on_a_leader_whose_clock_jumps(tmp_path: Path) -> None:
    flags = ("--auto-compaction-mode", "periodic", "--auto-compaction-retention", f"{KEPT_S:g}s")
    with Clocked(Program.kvstore(), tmp_path, flags=flags) as cluster:
        leader = await leader_of(cluster)
        async with AsyncClient(
            leader.client, timeout_s=PATIENCE_S, dial_timeout_s=PATIENCE_S
        ) as client:
            alone_at = time.monotonic()
            await client.put("/left-alone", "", lease=(await client.lease_grant(TTL_S)).id)
            kept_at = time.monotonic()
            kept_alive = (await client.lease_grant(TTL_S)).id
            await client.put("/kept-alive", "", lease=kept_alive)
            watched = Watched(client, kept_alive, alone_at, kept_at)
            before = cluster.readings(leader)
            jumping = 0
            ends = time.monotonic() + JUMPING_S
            while time.monotonic() < ends:
                cluster.shift(leader, JUMPS_MS[jumping % len(JUMPS_MS)])
                jumping += 1
                await watched.step(leader.client)
                await asyncio.sleep(0.05)
            assert cluster.readings(leader) > before, "the leader never read its wrong clock"

            async def all_in_time() -> bool:
                await watched.step(leader.client)
                gone = not (await client.range("/left-alone")).kvs
                return gone and await watched.check(leader.client) > 0

            await wait_until(all_in_time, PATIENCE_S, "a lease ends and old history goes")
            assert watched.wrong == []
            await wait_until(
                lambda: gone(client, "/kept-alive"),
                PATIENCE_S,
                "the lease expires without renewals",
            )


async def gone(client: AsyncClient, key: str) -> bool:
    return not (await client.range(key)).kvs


@pytest.mark.parametrize("kind", ["simple", "jwt"])
async def test_tokens_stay_valid_when_a_clock_is_set(tmp_path: Path, kind: str) -> None:
    """Both tokens from before the change and those issued with the wrong clock."""
    secret = tmp_path / "secret"
    secret.write_text(secrets.token_hex(32))
    options = {"simple": "simple", "jwt": f"jwt,sign-method=HS256,priv-key={secret}"}
    flags = (*CHEAP, "--auth-token", options[kind])
    with Clocked(Program.kvstore(), tmp_path, flags=flags) as cluster:
        async with AsyncClient(cluster.endpoints, timeout_s=PATIENCE_S) as client:
            await add_users(client)
        wrong, right = cluster.members[:2]

        async def use(*tokens: str) -> None:
            request = pb.RangeRequest(key=b"r", serializable=True)
            for member in (wrong, right):
                async with Raw(member.client) as raw:
                    for number, token in enumerate(tokens):
                        answer = await raw("KV/Range", request, pb.RangeResponse, token)
                        assert isinstance(answer, pb.RangeResponse), (member.name, number, answer)

        async def token_of(member: MemberProcess) -> str:
            async with Raw(member.client) as raw:
                return await raw.token("ann")

        for shift_ms in JUMPS_MS:
            before = [await token_of(wrong), await token_of(right)]
            cluster.shift(wrong, shift_ms)
            await use(*before, await token_of(right))
            meanwhile = await token_of(wrong)
            await use(meanwhile)
            cluster.shift(wrong, 0)
            await use(*before, meanwhile)
