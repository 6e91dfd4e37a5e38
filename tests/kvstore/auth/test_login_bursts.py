"""Many logins from one address, as behind a load balancer after a member has restarted."""

import asyncio
import threading

import httpx
import pytest

from kvstore.auth.passwords import Passwords
from kvstore.pb import etcdserverpb_pb2 as pb
from tests.kvstore.auth.member import Api, member_with_users


@pytest.mark.slow
async def test_900_logins_wait_and_the_next_is_rejected_and_counted(tmp_path, monkeypatch):
    may_match, match = threading.Event(), Passwords._match
    monkeypatch.setattr(Passwords, "_match", lambda *args: may_match.wait(90) and match(*args))
    async with (
        member_with_users(tmp_path) as (_, address),
        Api(address).channel as channel,
        httpx.AsyncClient(trust_env=False, timeout=60) as http,
    ):
        log_in = channel.unary_unary("/etcdserverpb.Auth/Authenticate")
        request = pb.AuthenticateRequest(name="ann", password="ann's").SerializeToString()
        calls = [asyncio.ensure_future(log_in(request)) for _ in range(1 + 900 + 1)]
        try:
            (rejected,), waiting = await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
        finally:
            may_match.set()
        assert rejected.exception().code().name == "UNAVAILABLE"
        assert "too many logins" in rejected.exception().details()
        responses = map(pb.AuthenticateResponse.FromString, await asyncio.gather(*waiting))
        assert len({each.token for each in responses}) == 901
        metrics = await http.get(f"http://{address}/metrics")
        assert "raftyard_logins_rejected_total 1.0" in metrics.text
