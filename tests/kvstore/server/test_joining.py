"""A new member asks the running members for its identity."""

import asyncio

import pytest

from consensus.errors import ConfigError
from consensus.transport.handshake import OtherCluster
from consensus.types import Member
from kvstore.cluster.identity import encode_context, to_node_id
from kvstore.server import bootstrap, joining
from kvstore.server.config import load_config

ADDRESSES = {"a": "127.0.0.1:1", "b": "127.0.0.1:2", "new": "127.0.0.1:3"}


@pytest.fixture
def config(tmp_path):
    cluster = ",".join(f"{name}=http://{address}" for name, address in ADDRESSES.items())
    flags = (
        *("--name=new", f"--data-dir={tmp_path}/data", "--initial-cluster-state=existing"),
        *(f"--initial-cluster={cluster}", "--initial-advertise-peer-urls=http://127.0.0.1:3"),
    )
    return load_config(flags, {})


async def test_a_member_that_never_answers_does_not_delay_the_others(config, monkeypatch):
    async def ask_members(address, token, *_):
        if address == ADDRESSES["a"]:
            await asyncio.Event().wait()
        if token != "blue":
            raise OtherCluster("refused", "blue")
        return [
            Member(to_node_id(id), each, context=encode_context(0xC, [f"http://{each}"]))
            for id, each in enumerate(ADDRESSES.values(), 1)
        ]

    monkeypatch.setattr(bootstrap, "ask_members", ask_members)
    monkeypatch.setattr(bootstrap, "ATTEMPT_DELAY_S", 0.001)
    async with asyncio.timeout(30):
        completed = await bootstrap.complete_config(config, None, lambda: None)
        identity = await joining.resolve_identity(completed)
    assert (identity.cluster_id, identity.member_id) == (0xC, 3)


async def test_the_error_has_the_reason_of_each_member(config, monkeypatch):
    async def ask_members(address, *_):
        raise OSError(f"{address} is down")

    monkeypatch.setattr(bootstrap, "ask_members", ask_members)
    monkeypatch.setattr(joining, "JOIN_TIMEOUT_S", -1)
    completed = await bootstrap.complete_config(config, None, lambda: None)
    with pytest.raises(ConfigError, match=r"cannot join .*:1 is down; .*:2 is down"):
        await joining.resolve_identity(completed)
