"""Authentication of clients on one member."""

from __future__ import annotations

import asyncio
import base64
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, Final

import grpc
import httpx
import jwt
import pytest
from google.protobuf import message_factory

from consensus.runtime.security.tls import TlsFiles, client_context
from kvstore.auth.tokens import SimpleTokens
from kvstore.client import AsyncClient, EtcdError, PermissionType, Put, Tls, WatchCanceled
from kvstore.errors import (
    AUTH_FAILED,
    NO_SPACE,
    PERMISSION_DENIED,
    USER_EMPTY,
)
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb import v3electionpb_pb2 as electionpb
from kvstore.pb import v3lockpb_pb2 as lockpb
from kvstore.server.member import Server
from tests.certificates import Authority
from tests.kvstore.auth.clock import Clock
from tests.kvstore.auth.member import Raw, add_users, as_user, member_with_users
from tests.kvstore.grpc_api import Api
from tests.kvstore.rpc.member import running_member
from tests.waiting import wait_until

Member = tuple[Server, str]

NOBODY: Final = USER_EMPTY.message
FAILED: Final = AUTH_FAILED
WRONG: Final = FAILED.message
VALID: Final[dict[str, Any]] = {
    "RangeRequest": pb.RangeRequest(key=b"a"),
    "PutRequest": pb.PutRequest(key=b"a"),
    "DeleteRangeRequest": pb.DeleteRangeRequest(key=b"a"),
    "WatchRequest": pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"a")),
    "UnlockRequest": lockpb.UnlockRequest(key=b"a"),
    "ProclaimRequest": electionpb.ProclaimRequest(leader=electionpb.LeaderKey(key=b"a")),
    "ResignRequest": electionpb.ResignRequest(leader=electionpb.LeaderKey(key=b"a")),
}
"""Requests that are invalid without content, and refused before authorization."""


@pytest.fixture
async def member(tmp_path: Path) -> AsyncIterator[Member]:
    async with member_with_users(tmp_path) as found:
        yield found


async def refusal(work: Any) -> Any:
    with pytest.raises(EtcdError) as error:
        await work
    return error.value.status


async def test_every_method_refuses_calls_without_user(member: Member) -> None:
    """etcd did not check some methods (GHSA-q8m4-xhhv-38mg)."""
    checked = 0
    async with Raw(member[1]) as raw:
        for module in (pb, lockpb, electionpb):
            for service in module.DESCRIPTOR.services_by_name.values():
                for method in service.methods:
                    request = message_factory.GetMessageClass(method.input_type)()
                    response = message_factory.GetMessageClass(method.output_type)
                    answer = await raw(
                        f"/{service.full_name}/{method.name}",
                        VALID.get(method.input_type.name, request),
                        response,
                    )
                    public = {"Authenticate": WRONG, "AuthStatus": "enabled"}
                    expected = public.get(method.name, NOBODY)
                    assert expected in str(answer), (method.full_name, answer)
                    checked += 1
    assert checked == 49


async def test_allowed_and_refused_calls(member: Member) -> None:
    _, address = member
    async with as_user(address, "ann") as ann, as_user(address, "root") as root:
        await ann.put("w1", "1")
        await root.put("r1", "1")
        found = await ann.get("r1")
        assert found is not None and found.value == b"1"
        assert await refusal(ann.get("w1")) == PERMISSION_DENIED
        assert await refusal(ann.put("r1", "2")) == PERMISSION_DENIED
        assert await refusal(ann.get_prefix("")) == PERMISSION_DENIED
        assert await refusal(ann.compact(2)) == PERMISSION_DENIED
        assert await refusal(ann.hash_kv(address)) == PERMISSION_DENIED
        assert (await ann.status(address)).db_size_bytes > 0
        assert len(await ann.member_list()) == 1
        assert await ann.user_get("ann") == ("some",)
        assert len(await ann.role_get("some")) == 2
        assert await refusal(ann.user_get("root")) == PERMISSION_DENIED
        assert await refusal(ann.role_get("root")) == PERMISSION_DENIED
        assert await refusal(ann.user_list()) == PERMISSION_DENIED
        assert await root.user_list() == ("ann", "root")
        assert await root.role_list() == ("some",)
        assert (await root.auth_status()).enabled
        assert len(await root.get_prefix("")) == 2


async def test_gateway_accepts_tokens_in_authorization(member: Member) -> None:
    async with httpx.AsyncClient(base_url=f"http://{member[1]}/v3/", timeout=10) as client:
        login = {"name": "ann", "password": "ann's"}
        token = (await client.post("auth/authenticate", json=login)).json()["token"]
        put = {"key": base64.b64encode(b"w").decode()}
        assert (await client.post("kv/put", json=put)).json()["message"] == NOBODY
        for text in (token, f"Bearer {token}"):
            answer = await client.post("kv/put", json=put, headers={"Authorization": text})
            assert answer.status_code == 200
        answer = await client.post("kv/put", json=put, headers={"Authorization": "x"})
        assert (answer.status_code, answer.json()["code"]) == (401, 16)


async def test_watch_ends_when_its_permission_is_revoked(member: Member) -> None:
    _, address = member
    async with (
        as_user(address, "ann") as ann,
        as_user(address, "root") as root,
        ann.watch("r", prefix=True) as mine,
        root.watch("r", prefix=True) as everything,
    ):
        with pytest.raises(WatchCanceled, match="permission denied"):
            await anext(ann.watch("r", from_key=True))
        await root.put("r1", "before")
        await root.role_revoke_permission("some", "r", prefix=True)
        await root.put("r1", "after")
        assert (await anext(mine)).kv.value == b"before"
        with pytest.raises(WatchCanceled, match="permission denied"):
            await anext(mine)
        assert [(await anext(everything)).kv.value for _ in range(2)] == [b"before", b"after"]


async def test_auth_enable_cancels_watches_without_user(
    tmp_path: Path,
) -> None:
    async with (
        running_member(tmp_path, "--bcrypt-cost", "4") as (_, address),
        AsyncClient(address) as nobody,
        as_user(address, "root") as root,
        nobody.watch("a") as watching,
        root.watch("a") as going_on,
    ):
        await root.put("a", "1")
        await add_users(nobody)
        assert (await anext(watching)).kv.value == b"1"
        with pytest.raises(WatchCanceled, match="user name is empty"):
            await anext(watching)
        await root.put("a", "2")
        assert [(await anext(going_on)).kv.value for _ in range(2)] == [b"1", b"2"]


async def test_expired_tokens_are_replaced(member: Member) -> None:
    """Clients authenticate again; open streams and waiting calls keep their token."""
    server, address = member
    clock = Clock()
    tokens = server.context.authenticator.tokens = SimpleTokens(10, clock)
    async with (
        as_user(address, "root") as root,
        as_user(address, "ann") as ann,
        Api(address) as api,
    ):
        await root.put("r", "1")
        await ann.put("w", "1")
        clock.now_s += 11
        await ann.put("w", "2")
        assert len(tokens) == 1
        async with Raw(address) as raw:
            token = await raw.token("ann")
        stream = api.watch(metadata=(("token", token),))
        await stream.create(b"r")
        assert (await stream.read()).created
        clock.now_s += 100
        await stream.create(b"r", watch_id=5)
        answer = await stream.read()
        assert (answer.watch_id, answer.cancel_reason) == (5, "")
        await root.put("r", "2")
        assert (await stream.read()).events
        await root.user_change_password("ann", "new")
        ended = await stream.until(lambda seen: sum(each.canceled for each in seen) == 2)
        assert "revision of auth store is old" in ended[-1].cancel_reason
        assert await refusal(ann.put("w", "3")) == FAILED


async def test_change_of_users_fails_no_other_call(member: Member) -> None:
    """The auth revision may change before a command is applied; in etcd the call fails then."""
    _, address = member
    async with as_user(address, "root") as root, Raw(address) as raw:
        token = await raw.token("ann")

        async def put(number: int) -> Any:
            request = pb.PutRequest(key=b"w%d" % number)
            return await raw("KV/Put", request, pb.PutResponse, token)

        async def change() -> None:
            for number in range(20):
                await root.role_add(f"role{number}")

        changing = asyncio.create_task(change())
        answers: list[Any] = []
        while not changing.done():
            answers += await asyncio.gather(*(put(number) for number in range(20)))
        assert len(answers) >= 100
        assert {type(answer) for answer in answers} == {pb.PutResponse}, answers


async def test_many_calls_share_one_authentication(member: Member) -> None:
    server, address = member
    tokens = server.context.authenticator.tokens
    assert isinstance(tokens, SimpleTokens)
    before = len(tokens)
    async with as_user(address, "ann") as ann:
        await asyncio.gather(*(ann.put(f"w{number}", "") for number in range(50)))
        assert len(tokens) == before + 1
        tokens.clear()
        await asyncio.gather(*(ann.put(f"w{number}", "") for number in range(50)))
        assert len(tokens) == 1
    async with AsyncClient(address, user="ann", password="wrong") as wrong:
        assert await refusal(wrong.put("w", "")) == FAILED


async def test_client_uses_another_member_if_one_cannot_authenticate(
    member: Member,
) -> None:
    _, address = member

    async def refuse(_: bytes, context: Any) -> bytes:
        await context.abort(grpc.StatusCode.UNAVAILABLE, "etcdserver: no leader")
        raise AssertionError("unreachable")

    cut_off = grpc.aio.server()
    handlers = {"Authenticate": grpc.unary_unary_rpc_method_handler(refuse)}
    cut_off.add_generic_rpc_handlers(
        (grpc.method_handlers_generic_handler("etcdserverpb.Auth", handlers),)
    )
    port = cut_off.add_insecure_port("127.0.0.1:0")
    await cut_off.start()
    try:
        async with as_user(f"127.0.0.1:{port},{address}", "ann") as ann:
            await ann.put("w", "1")
    finally:
        await cut_off.stop(None)


async def test_lock_requires_write_permission(member: Member) -> None:
    server, address = member
    clock = Clock()
    server.context.authenticator.tokens = SimpleTokens(10, clock)
    async with Raw(address) as raw, as_user(address, "root") as root:
        ann, boss = await raw.token("ann"), await raw.token("root")
        request = lockpb.LockRequest(name=b"w")
        refused = await raw("/v3lockpb.Lock/Lock", request, lockpb.LockResponse, ann)
        assert refused == f"UNKNOWN: {PERMISSION_DENIED.message}"
        held = await raw("/v3lockpb.Lock/Lock", request, lockpb.LockResponse, boss)
        waiting = asyncio.create_task(
            raw("/v3lockpb.Lock/Lock", request, lockpb.LockResponse, boss)
        )
        await wait_until(lambda: _count(root, "w/", 2))
        clock.now_s += 100
        await root.delete(held.key)
        assert isinstance(await waiting, lockpb.LockResponse), (
            "the token is valid until the call ends"
        )


async def _count(client: AsyncClient, prefix: str, expected: int) -> bool:
    return (await client.range(prefix, prefix=True, count_only=True)).count == expected


async def test_signed_tokens(tmp_path: Path) -> None:
    secret = tmp_path / "secret"
    secret.write_bytes(b"x" * 32)
    flags = ("--auth-token", f"jwt,sign-method=HS256,priv-key={secret}")
    async with (
        member_with_users(tmp_path, *flags) as (_, address),
        Raw(address) as raw,
        as_user(address, "root") as root,
        as_user(address, "ann") as ann,
        ann.watch("r") as watching,
    ):
        token = await raw.token("ann")
        request = pb.PutRequest(key=b"w")
        assert isinstance(await raw("KV/Put", request, pb.PutResponse, token), pb.PutResponse)
        await ann.put("w", "1")
        await root.role_add("other")
        await root.role_add("another")
        old = await raw("KV/Put", request, pb.PutResponse, token)
        assert old == "INVALID_ARGUMENT: etcdserver: revision of auth store is old"
        await ann.put("w", "2")
        await root.put("r", "3")
        assert (await anext(watching)).kv.value == b"3"


async def test_certificate_identifies_the_user(tmp_path: Path) -> None:
    authority = Authority(tmp_path / "certificates")
    cert, key = authority.sign("server")
    pairs = {name: authority.sign(name) for name in ("ann", "root", "nobody")}
    flags = ("--client-cert-auth", "--trusted-ca-file", str(authority.file))
    async with running_member(
        tmp_path, "--cert-file", str(cert), "--key-file", str(key), *flags, scheme="https"
    ) as (_, address):

        def client(name: str, **options: Any) -> AsyncClient:
            files = [str(each) for each in pairs[name]]
            return AsyncClient(
                f"https://{address}", tls=Tls(str(authority.file), *files), **options
            )

        async with client("root") as root, client("ann") as ann, client("nobody") as nobody:
            await root.user_add("ann", None)
            await root.role_add("some")
            await root.role_grant_permission("some", PermissionType.READWRITE, "w")
            await root.user_grant_role("ann", "some")
            await root.user_add("root", "root's")
            await root.user_grant_role("root", "root")
            await root.auth_enable()
            await ann.put("w", "1")
            assert await refusal(ann.put("x", "1")) == PERMISSION_DENIED
            assert await refusal(nobody.put("w", "1")) == PERMISSION_DENIED
            await root.put("x", "1")
        async with client("ann", user="root", password="root's") as token_first:
            await token_first.put("x", "2")
        cert, key = pairs["root"]
        context = client_context(TlsFiles(cert=cert, key=key, trusted_ca=authority.file))
        async with httpx.AsyncClient(base_url=f"https://{address}/v3/", verify=context) as gateway:
            answer = await gateway.post("kv/put", json={"key": "eA=="})
            assert answer.json()["message"] == NOBODY


async def test_no_space_alarm_requires_write_permission(tmp_path: Path) -> None:
    quota = ("--quota-backend-bytes", str(200_000))
    async with (
        member_with_users(tmp_path, *quota) as (_, address),
        AsyncClient(address) as nobody,
        as_user(address, "ann") as ann,
        as_user(address, "root") as root,
    ):
        large = b"x" * 300_000
        assert await refusal(nobody.put("w", large)) == USER_EMPTY
        assert await refusal(ann.put("r", large)) == PERMISSION_DENIED
        assert await refusal(ann.txn(then=[Put("r", large)])) == PERMISSION_DENIED
        assert await root.alarms() == ()
        assert await refusal(ann.put("w", large)) == NO_SPACE
        assert len(await root.alarms()) == 1


async def test_signed_token_with_a_future_revision_is_refused(tmp_path: Path) -> None:
    secret = b"x" * 32
    (tmp_path / "secret").write_bytes(secret)
    flag = f"--auth-token=jwt,sign-method=HS256,priv-key={tmp_path / 'secret'}"
    async with (
        member_with_users(tmp_path, flag) as (server, address),
        httpx.AsyncClient(base_url=f"http://{address}/v3/", timeout=10) as client,
    ):
        for ahead, code in ((0, 200), (1, 400)):
            claims = {"username": "root", "revision": server.machine.auth.revision + ahead}
            headers = {"authorization": jwt.encode(claims, jwt.Key.load(secret, "HS256"))}
            response = await client.post("kv/put", json={"key": "YQ=="}, headers=headers)
            assert response.status_code == code, response.text
