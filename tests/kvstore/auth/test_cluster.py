"""Authentication on three members, with clients and the real etcdctl."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from kvstore.client import AsyncClient
from kvstore.pb import etcdserverpb_pb2 as pb
from tests.clusters import Cluster, MemberProcess, Program
from tests.interop import require_program
from tests.kvstore.auth.member import CHEAP, Raw, add_users, as_user
from tests.kvstore.interop.conftest import Etcdctl

pytestmark = pytest.mark.slow

ROOT = ("--user", "root:top")
ANN = ("--user", "ann:secret")

SCRIPT: list[tuple[str, ...]] = [
    ("user", "add", "root:top"),
    ("auth", "enable"),
    ("put", "config/a", "1"),
    (*ROOT, "put", "config/a", "1"),
    (*ROOT, "put", "other", "1"),
    (*ROOT, "role", "add", "reader"),
    (*ROOT, "role", "grant-permission", "reader", "read", "config/", "--prefix"),
    (*ROOT, "role", "get", "reader"),
    (*ROOT, "user", "add", "ann:secret"),
    (*ANN, "get", "config/a"),
    (*ROOT, "user", "grant-role", "ann", "reader"),
    (*ROOT, "user", "get", "ann", "--detail"),
    (*ANN, "get", "config/", "--prefix"),
    (*ANN, "get", "", "--prefix"),
    (*ANN, "put", "config/a", "2"),
    (*ANN, "del", "config/a"),
    (*ANN, "watch", "other"),
    (*ANN, "user", "list"),
    ("--user", "ann:wrong", "get", "config/a"),
    (*ROOT, "user", "revoke-role", "ann", "reader"),
    (*ANN, "get", "config/a"),
    (*ROOT, "user", "delete", "ann"),
    (*ANN, "get", "config/a"),
    (*ROOT, "user", "list"),
    (*ROOT, "user", "delete", "root"),
    (*ROOT, "auth", "disable"),
    ("get", "config/a"),
    ("role", "delete", "reader"),
    ("role", "delete", "root"),
    ("user", "delete", "root"),
]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three members, whose files must not contain passwords."""
    directory = tmp_path_factory.mktemp("users")
    with Cluster(Program.kvstore(), directory, flags=CHEAP) as running:
        yield running
    for path in directory.rglob("*"):
        if path.is_file():
            data = path.read_bytes()
            assert b"Traceback" not in data, path
            assert not any(each in data for each in (b"ann's", b"root's", b"secret")), path


@pytest.mark.interop
def test_etcdctl_prints_the_same_as_with_etcd(cluster: Cluster, tmp_path: Path) -> None:
    require_program("etcd")
    printed = []
    with Cluster(Program.etcd(), tmp_path / "etcd", size=1, flags=CHEAP) as etcd:
        for each in (etcd, cluster):
            etcdctl = Etcdctl(each, tmp_path)
            done = [etcdctl.run(*command) for command in SCRIPT]
            printed.append([(one.stdout, one.error, one.status) for one in done])
    for command, theirs, ours in zip(SCRIPT, *printed, strict=True):
        assert ours == theirs, command


async def leader_of(client: AsyncClient, members: list[MemberProcess]) -> MemberProcess:
    """Return the leader."""
    for member in members:
        status = await client.status(member.client)
        if status.header.member_id == status.leader:
            return member
    raise AssertionError("nobody leads")


async def test_token_is_valid_on_every_member(cluster: Cluster) -> None:
    """Also after a change of leader; a member that restarts has the users."""
    async with AsyncClient(cluster.endpoints) as client:
        await add_users(client)
    first, *others = cluster.members
    request = pb.RangeRequest(key=b"r", serializable=True)

    async def get(member: MemberProcess, token: str) -> str:
        async with Raw(member.client) as raw:
            answer = await raw("KV/Range", request, pb.RangeResponse, token)
            return answer if isinstance(answer, str) else "OK"

    async with as_user(cluster.endpoints, "root", timeout_s=20.0) as root:
        for _ in range(5):
            async with Raw(first.client) as raw:
                token = await raw.token("ann")
            # Serializable reads: the other members wait for the token first.
            assert [await get(member, token) for member in others] == ["OK", "OK"]
        leader = await leader_of(root, cluster.members)
        cluster.kill(leader)
        rest = [member for member in cluster.members if member is not leader]
        async with as_user([member.client for member in rest], "ann", timeout_s=20.0) as ann:
            await ann.put("w", "1")
        assert {await get(member, token) for member in rest} == {"OK"}
        cluster.launch(leader)
        cluster.wait_ready()
        assert "invalid auth token" in await get(leader, token), (
            "a restarted member knows no tokens"
        )
        async with as_user(leader.client, "ann", timeout_s=20.0) as ann:
            await ann.put("w", "2")
            assert await ann.user_get("ann") == ("some",)


async def test_users_are_added_while_a_member_was_never_started(tmp_path: Path) -> None:
    cluster = Cluster(Program.kvstore(), tmp_path, flags=CHEAP)
    *present, absent = cluster.members
    for member in present:
        cluster.launch(member)
    try:
        cluster.wait_ready()
        async with AsyncClient([member.client for member in present]) as client:
            await add_users(client)
        cluster.launch(absent)
        cluster.wait_ready()
        async with as_user(absent.client, "root") as root:
            assert await root.user_list() == ("ann", "root")
    finally:
        cluster.stop()
