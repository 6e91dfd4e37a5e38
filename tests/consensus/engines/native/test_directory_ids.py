"""A member that lost its data directory is refused under its old id."""

from __future__ import annotations

import asyncio
import json
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from consensus import Node
from consensus.engines.native import NativeEngine
from consensus.engines.native.membership.directory_ids import DirectoryIds
from consensus.errors import StorageError
from consensus.storage.directory import DataDirectory
from consensus.storage.jobs import run_now
from consensus.testing.machines import RecordingMachine
from consensus.types import AddMember, RemoveMember
from tests.consensus.engines.native.groups import NAMES, PATIENCE_S, Group, group
from tests.interop import free_ports
from tests.waiting import wait_until

LOST = "bob restarted with a different data directory"


@contextmanager
def directory_ids_of(path: Path, name: str) -> Iterator[DirectoryIds]:
    data = DataDirectory(path / name, {"engine": "native", "member": name}, data="*.wal")
    try:
        yield DirectoryIds(data, name, run_now)
    finally:
        data.close()


def noted(running: Group) -> list[dict[str, str]]:
    """The directory ids that each member has stored."""
    files = [running.directory / name / "identity.json" for name in NAMES]
    return [json.loads(file.read_text())["marks"] for file in files]


async def all_ids_exchanged(running: Group) -> dict[str, str]:
    """Wait until all members know each other, and return the ids of their directories."""
    await wait_until(lambda: all(len(each) == len(NAMES) for each in noted(running)), PATIENCE_S)
    first, *others = noted(running)
    assert others == [first] * len(others)
    return first


async def test_member_that_lost_its_data_cannot_vote(tmp_path: Path) -> None:
    """With a member that is behind it would form a majority without acknowledged commands."""
    async with group(tmp_path) as running:
        await all_ids_exchanged(running)
        await running.propose(1)
        await running.stop("cas")
        await running.propose(3)
        await running.stop("ann")
        await running.stop("bob")
        shutil.rmtree(tmp_path / "bob")
        await running.start("bob")
        await running.start("cas")
        assert LOST in await asyncio.wait_for(running.nodes["bob"].wait_halted(), PATIENCE_S)
        await running.start("ann")
        ann, bob, cas = (running.nodes[name] for name in NAMES)
        await wait_until(
            lambda: cas.status().applied_index == ann.status().applied_index == 4, PATIENCE_S
        )
        assert cas.machine.state_hash() == ann.machine.state_hash()
        assert (bob.status().engine.leader, bob.status().applied_index) == (None, 0)

        await ann.change_membership([RemoveMember("bob")], timeout_s=PATIENCE_S)


@pytest.mark.slow
async def test_founder_that_lost_its_data_stops_for_good(tmp_path: Path) -> None:
    """Alone in its arguments, it founds a second group until the real one connects."""
    first, second = (f"127.0.0.1:{port}" for port in free_ports(2))

    def founder(**options: Any) -> Node:
        engine = NativeEngine("bob", {"bob": first}, tmp_path / "bob", **options)
        return Node(RecordingMachine(), engine)

    joining = NativeEngine("cas", {"bob": first, "cas": second}, tmp_path / "cas", join=True)
    async with Node(RecordingMachine(), joining) as cas:
        async with founder() as bob:
            await bob.change_membership([AddMember("cas", second)], PATIENCE_S)
            await cas.propose(b"kept", PATIENCE_S)
        async with founder(bootstrap=False) as bob:
            assert await bob.query(None, timeout_s=PATIENCE_S) == [b"kept"]
        shutil.rmtree(tmp_path / "bob")
        with pytest.raises(StorageError, match="forbids this member to bootstrap a group"):
            await founder(bootstrap=False).start()
        async with founder() as bob:
            assert LOST in await asyncio.wait_for(bob.wait_halted(), PATIENCE_S)
    with pytest.raises(StorageError, match=LOST):
        await founder().start()
    async with founder(force_new_cluster=True) as bob:
        assert await bob.query(None, timeout_s=PATIENCE_S) == []


async def test_new_group_with_the_old_names(tmp_path: Path) -> None:
    async with group(tmp_path) as running:
        before = await all_ids_exchanged(running)
        for name in NAMES:
            await running.stop(name)
            shutil.rmtree(tmp_path / name)
        for name in NAMES:
            await running.start(name)
        await running.propose(1)
        after = await all_ids_exchanged(running)
        assert not set(before.values()) & set(after.values())


async def test_data_of_an_older_release_get_an_id_at_the_next_start(tmp_path: Path) -> None:
    async with group(tmp_path) as running:
        before = await all_ids_exchanged(running)
        await running.stop("bob")
        await running.start("bob")
        assert await all_ids_exchanged(running) == before, "a start changes none"
        for name in NAMES:
            await running.stop(name)
            file = tmp_path / name / "identity.json"
            identity: dict[str, Any] = json.loads(file.read_text())
            del identity["marks"]
            file.write_text(json.dumps(identity))
        for name in NAMES:
            await running.start(name)
        await running.propose(1)
        await all_ids_exchanged(running)


def test_id_of_a_refused_peer_is_not_stored(tmp_path: Path) -> None:
    """Otherwise members that are replaced one after the other would refuse each other for ever."""
    with directory_ids_of(tmp_path, "ann") as ann:
        own = ann.of("ann")
        assert "ann restarted with a different data directory" in ann.refusal(
            "bob", "b1", "an older one"
        )
        assert ann.of("bob") == ""
        assert ann.refusal("bob", "b2", own) == ""
        assert LOST in ann.refusal("bob", "b1", own)
        assert ann.refusal("bob", "", "") == "", "an older release says nothing of marks"
        assert ann.of("bob") == "b2"
    with directory_ids_of(tmp_path, "ann") as ann:
        assert (ann.of("ann"), ann.of("bob")) == (own, "b2")


def test_known_peers_need_no_write(tmp_path: Path) -> None:
    with directory_ids_of(tmp_path, "ann") as ann:
        assert ann.refusal("bob", "b1", "") == ""
        (tmp_path / "ann" / "identity.json").unlink()
        assert ann.refusal("bob", "b1", "") == ""
        assert not (tmp_path / "ann" / "identity.json").exists()
