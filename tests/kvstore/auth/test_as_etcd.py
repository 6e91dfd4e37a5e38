"""The same requests to a real etcd and to a member, with the same responses.

The requests lead from an empty server to one with users and back. Steps with ``etcd`` and ``ours``
have different responses on purpose; they fail if a later etcd has corrected its own.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, Final

import attrs
import pytest

from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.authpb_pb2 import UserAddOptions
from tests.clusters import Cluster, Program
from tests.interop import require_program
from tests.kvstore.auth.member import CHEAP, Raw
from tests.kvstore.auth.transactions import GET_W, PUT_R, PUT_W, nested, txn
from tests.kvstore.auth.users import permission
from tests.kvstore.grpc_api import Api
from tests.kvstore.rpc.member import running_member

pytestmark = pytest.mark.interop

DENIED: Final = "etcdserver: permission denied"
NOT_PERMITTED: Final = f"PERMISSION_DENIED: {DENIED}"
NOBODY: Final = "INVALID_ARGUMENT: etcdserver: user name is empty"
FAILED: Final = "INVALID_ARGUMENT: etcdserver: authentication failed, invalid user ID or password"
INVALID: Final = "INVALID_ARGUMENT: etcdserver: invalid auth management"


@attrs.frozen
class Step:
    """A request of a user, and both responses if they differ."""

    who: str
    method: str
    request: Any
    response: Any
    etcd: str = ""
    ours: str = ""


def auth(method: str, who: str = "", *, etcd: str = "", ours: str = "", **fields: Any) -> Step:
    """Return a request to the Auth service."""
    prefix = method if method.startswith("Auth") else f"Auth{method}"
    request = getattr(pb, f"{prefix}Request")(**fields)
    return Step(who, f"Auth/{method}", request, getattr(pb, f"{prefix}Response"), etcd, ours)


def call(method: str, who: str, request: Any, *, etcd: str = "", ours: str = "") -> Step:
    """Return a request to another service."""
    response = getattr(pb, type(request).__name__.replace("Request", "Response"))
    return Step(who, method, request, response, etcd, ours)


def put(who: str, **fields: Any) -> Step:
    """Return a put of ``w``."""
    return call("KV/Put", who, pb.PutRequest(**{"key": b"w", **fields}))


def grant(who: str = "", role: str = "some", **fields: Any) -> Step:
    """Return a request that grants a permission."""
    kind = {key: fields.pop(key) for key in ("etcd", "ours") if key in fields}
    return auth("RoleGrantPermission", who, name=role, perm=permission(**fields), **kind)


def hole(method: str, who: str, request: Any, ours: str = NOT_PERMITTED) -> Step:
    """Return a request that etcd 3.4.23 allows and later releases refuse."""
    return call(method, who, request, etcd="OK", ours=ours)


BEFORE: Final = [
    auth("Authenticate", name="root", password="x"),
    auth("AuthEnable"),
    auth("AuthDisable"),
    auth("UserAdd"),
    auth("RoleAdd"),
    auth("UserAdd", name="root", password="root's"),
    auth("AuthEnable"),
    auth("UserAdd", name="root", password="x"),
    auth("UserGrantRole", user="root", role="root"),
    auth("UserGrantRole", user="root", role="root"),
    auth("UserGrantRole", user="root", role="none"),
    auth("UserGrantRole", user="none", role="none"),
    auth("UserGet", name="root"),
    auth("RoleGet", role="root"),
    auth("RoleAdd", name="some"),
    auth("RoleAdd", name="some"),
    grant(role="none", kind="READ", key=b"a"),
    grant(kind="READ", key=b"r", range_end=b"s"),
    grant(kind="READ", key=b"w", range_end=b"x"),
    grant(kind="WRITE", key=b"w", range_end=b"x"),
    grant(kind="READWRITE", key=b"a"),
    grant(kind="READ", key=b"b", range_end=b"a", etcd="OK", ours=INVALID),
    auth("RoleRevokePermission", role="some", key=b"b", range_end=b"a", etcd="OK", ours="FAILED"),
    auth("RoleRevokePermission", role="some", key=b"r"),
    auth("RoleRevokePermission", role="none", key=b"r"),
    auth("RoleGet", role="some"),
    auth("RoleGet", role="none"),
    auth("UserAdd", name="ann", password="ann's"),
    auth("UserAdd", name="hashed", hashedPassword="bm90IGEgaGFzaA=="),
    auth("UserAdd", name="none", options=UserAddOptions(no_password=True)),
    auth("UserChangePassword", name="nobody", password="x"),
    auth("UserChangePassword", name="none", password="x"),
    auth("UserRevokeRole", name="ann", role="some"),
    auth("UserRevokeRole", name="nobody", role="some"),
    auth("UserGrantRole", user="ann", role="some"),
    auth("UserDelete", name="nobody"),
    auth("RoleDelete", role="nothing"),
    auth("UserList"),
    auth("RoleList"),
    put("", key=b"r", value=b"1"),
    auth("AuthEnable"),
]
"""Requests before authentication is enabled."""

AFTER: Final = [
    *(auth(method) for method in ("AuthEnable", "AuthDisable", "UserAdd", "UserList")),
    auth("Authenticate", name="root", password="x"),
    auth("Authenticate", name="nobody", password="x"),
    auth("Authenticate", name=""),
    auth("Authenticate", name="hashed", password=""),
    auth("Authenticate", name="none", password="", etcd="UNKNOWN: auth: ", ours=FAILED),
    auth("AuthEnable", "root"),
    auth("UserDelete", "root", name="root"),
    auth("UserRevokeRole", "root", name="root", role="root"),
    auth("RoleDelete", "root", role="root"),
    auth("UserGet", "ann", name="ann"),
    auth("UserGet", "ann", name="root"),
    auth("UserGet", "ann", name="nobody"),
    auth("RoleGet", "ann", role="some"),
    auth("RoleGet", "ann", role="root"),
    auth("UserList", "ann"),
    auth("UserAdd", "ann"),
    auth("UserChangePassword", "ann", name="ann", password="x"),
    *(
        step
        for who in ("ann", "", "unknown")
        for step in (
            put(who),
            put(who, key=b"r"),
            put(who, lease=77),
            put(who, ignore_lease=True, lease=77),
            call("KV/Range", who, pb.RangeRequest(key=b"r", range_end=b"s")),
            call("KV/Range", who, pb.RangeRequest(key=b"r", range_end=b"\0")),
            call("KV/Range", who, pb.RangeRequest(key=b"r", revision=99)),
            call("KV/Range", who, pb.RangeRequest(key=b"q", revision=99)),
            call("KV/Range", who, pb.RangeRequest(key=b"s", range_end=b"r")),
            call("KV/Range", who, pb.RangeRequest()),
            call("KV/DeleteRange", who, pb.DeleteRangeRequest(key=b"r")),
            call("KV/DeleteRange", who, pb.DeleteRangeRequest(key=b"w", prev_kv=True)),
            call("KV/Txn", who, txn(PUT_W, failure=[PUT_R])),
            call("KV/Txn", who, txn(PUT_W, compare=[pb.Compare(key=b"w")])),
            call("KV/Txn", who, txn(GET_W)),
            call("Cluster/MemberRemove", who, pb.MemberRemoveRequest(ID=5)),
        )
    ),
    hole("KV/Txn", "ann", txn(nested(GET_W))),
    hole("KV/Compact", "ann", pb.CompactionRequest(revision=2)),
    hole("Maintenance/Status", "", pb.StatusRequest(), NOBODY),
    hole("Maintenance/Alarm", "ann", pb.AlarmRequest(action=1, alarm=pb.NOSPACE)),
    hole("Maintenance/Alarm", "", pb.AlarmRequest(action=2, alarm=pb.NOSPACE), NOBODY),
    hole("Maintenance/Alarm", "", pb.AlarmRequest(), NOBODY),
    hole("Cluster/MemberList", "", pb.MemberListRequest(), NOBODY),
    hole("Lease/LeaseGrant", "", pb.LeaseGrantRequest(ID=5, TTL=60), NOBODY),
    hole("Lease/LeaseTimeToLive", "", pb.LeaseTimeToLiveRequest(ID=5), NOBODY),
    hole("Lease/LeaseKeepAlive", "", pb.LeaseKeepAliveRequest(ID=5), NOBODY),
    hole("Lease/LeaseLeases", "", pb.LeaseLeasesRequest(), NOBODY),
    hole("Lease/LeaseRevoke", "", pb.LeaseRevokeRequest(ID=5), NOBODY),
    auth("UserDelete", "root", name="none"),
    auth("UserChangePassword", "root", name="ann", password="new"),
    auth("UserGet", "ann", name="ann"),
    auth("AuthDisable", "root"),
    put(""),
]


def comparable(answer: Any) -> str:
    """Return a response without IDs, terms and tokens."""
    if isinstance(answer, str):
        return answer
    text = re.sub(r"(cluster_id|member_id|raft_term): \d+\s*", "", str(answer))
    return "OK " + re.sub(r'token: "[a-zA-Z]{16}\.\d+"', "a token", " ".join(text.split()))


async def exchange(address: str) -> list[str]:
    """Send all requests to one server."""
    async with Raw(address) as raw:
        tokens = {"": "", "unknown": "abcdefghijklmnop.5"}
        answers = []
        for step in (*BEFORE, None, *AFTER):
            if step is None:
                tokens |= {name: await raw.token(name) for name in ("root", "ann")}
                continue
            answer = await raw(step.method, step.request, step.response, tokens[step.who])
            answers.append(comparable(answer))
        return answers


@pytest.fixture
async def both(tmp_path: Path) -> AsyncIterator[tuple[str, str]]:
    """Yield the addresses of an etcd and of a member."""
    require_program("etcd")
    with Cluster(Program.etcd(), tmp_path / "etcd", size=1, flags=CHEAP) as etcd:
        async with running_member(tmp_path, *CHEAP) as (_, address):
            yield etcd.endpoints[0], address


async def test_responses_are_those_of_etcd(both: tuple[str, str]) -> None:
    theirs, ours = [await exchange(address) for address in both]
    for step, expected, actual in zip((*BEFORE, *AFTER), theirs, ours, strict=True):
        if step.etcd:
            assert expected.startswith(step.etcd), (step, expected)
            assert actual.startswith(step.ours), (step, actual)
        else:
            assert actual == expected, step


async def test_watches(both: tuple[str, str]) -> None:
    seen = []
    for address in both:
        async with Raw(address) as raw, Api(address) as api:
            for step in BEFORE:
                await raw(step.method, step.request, step.response)
            token = await raw.token("ann")
            answers = []
            for who in ((), (("token", token),), (("token", "abcdefghijklmnop.5"),)):
                stream = api.watch(metadata=who)
                for key, end in ((b"r", b""), (b"r", b"s"), (b"q", b"s"), (b"a", b"\0")):
                    await stream.create(key, end)
                    answer = await stream.read()
                    answers.append((answer.watch_id, answer.canceled, answer.cancel_reason))
                stream.call.cancel()
            seen.append(answers)
    theirs, ours = seen
    # With a permission for "a", etcd allows all keys from "a" on (GHSA-xg4h-6gfc-h4m8).
    assert theirs.pop(7) == (2, False, "")
    assert ours.pop(7)[1:] == (True, f"rpc error: code = PermissionDenied desc = {DENIED}")
    assert ours == theirs
