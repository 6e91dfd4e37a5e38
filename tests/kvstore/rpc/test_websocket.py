"""The JSON gateway over WebSocket."""

from __future__ import annotations

import json
from pathlib import Path

import httpx
import pytest
from websockets.asyncio.client import connect
from websockets.exceptions import InvalidStatus

from tests.kvstore.auth.member import member_with_users
from tests.kvstore.rpc.member import Member, b64, post, running_member
from tests.waiting import wait_until


async def test_watches_are_created_and_canceled_on_one_connection(member: Member) -> None:
    _, client = member
    async with connect(f"ws://{client.base_url.netloc.decode()}/v3/watch") as socket:
        for key in "ab":
            await socket.send(json.dumps({"create_request": {"key": b64(key)}}))
            assert json.loads(await socket.recv())["result"]["created"]
        await socket.send(b'{"cancel_request": {"watch_id": 0}}')
        assert json.loads(await socket.recv())["result"]["canceled"]
        for key in "ab":
            await post(client, "/v3/kv/put", {"key": b64(key)})
        (event,) = json.loads(await socket.recv())["result"]["events"]
        assert event["kv"]["key"] == b64("b")

    async def no_watchers() -> bool:
        return "mvcc_watcher_total 0" in (await client.get("/metrics")).text

    await wait_until(no_watchers)


async def test_malformed_message_ends_the_call(member: Member) -> None:
    async with connect(f"ws://{member[1].base_url.netloc.decode()}/v3/watch") as socket:
        await socket.send("nonsense")
        (message,) = [each async for each in socket]
    assert "not JSON" in json.loads(message)["message"]


async def test_token_as_subprotocol(tmp_path: Path) -> None:
    async with member_with_users(tmp_path) as (_, address), httpx.AsyncClient() as client:
        login = {"name": "ann", "password": "ann's"}
        token = (await post(client, f"http://{address}/v3/auth/authenticate", login))["token"]
        for subprotocols, field in ((None, "error"), (["Bearer", token], "header")):
            async with connect(f"ws://{address}/v3/kv/put", subprotocols=subprotocols) as socket:
                await socket.send(json.dumps({"key": b64("w")}))
                assert field in json.loads(await socket.recv())


async def test_other_origins_hosts_and_paths_are_refused(tmp_path: Path) -> None:
    good, bad = "http://good.example", "http://bad.example"
    async with running_member(tmp_path, "--cors", good, "--host-whitelist", "127.0.0.1") as (_, at):
        for url, origin in (
            (f"{at}/v3/watch", bad),
            (f"{at}/health", good),
            (f"{at.replace('127.0.0.1', 'localhost')}/v3/watch", good),
        ):
            with pytest.raises(InvalidStatus, match="403"):
                await connect(f"ws://{url}", origin=origin)
        socket = await connect(f"ws://{at}/v3/watch", origin=good)
    await socket.wait_closed()  # by the member, when it stops
