"""Start of an engine: existing, damaged and foreign data directories, and refused peers."""

from __future__ import annotations

import json
import os
import shutil
from pathlib import Path
from typing import Any

import pytest

from consensus.engines.native import NativeEngine
from consensus.engines.native.startup.bootstrap import state_from_backup, write_data_directory
from consensus.engines.pysyncobj import PySyncObjEngine
from consensus.errors import ConfigError, DataDamaged, StorageError
from consensus.transport import dialling, handshake
from consensus.types import AddMember
from tests.consensus.engines.native.member import ListHost, proposal
from tests.interop import free_ports
from tests.logs import capture_logs
from tests.waiting import wait_until


def engine(directory: Path, *, members: int = 1, **settings: Any) -> NativeEngine:
    names = ("ann", "bob", "cas")[:members]
    addresses = {
        name: f"127.0.0.1:{port}" for name, port in zip(names, free_ports(members), strict=True)
    }
    return NativeEngine(
        "ann",
        addresses,
        directory,
        election_timeout_ms=200,
        heartbeat_interval_ms=40,
        **settings,
    )


async def run_once(directory: Path, commands: int = 5) -> ListHost:
    """Run a single member that applies some commands."""
    host = ListHost()
    node = engine(directory)
    await node.start(host)
    await wait_until(lambda: node.status().leader == "ann", 5)
    for number in range(commands):
        node.propose([proposal(number + 1)])
    await wait_until(lambda: len(host.commands) >= commands, 5)
    await node.stop()
    return host


async def refused(node: NativeEngine) -> str:
    with pytest.raises(StorageError) as error:
        await node.start(ListHost())
    await node.stop()
    return str(error.value)


async def test_restart_restores_the_state(tmp_path: Path) -> None:
    await run_once(tmp_path)
    host = ListHost()
    node = engine(tmp_path)
    await node.start(host)
    await wait_until(lambda: len(host.commands) == 5, 5)
    await node.stop()


async def test_directory_as_text(tmp_path: Path) -> None:
    node = NativeEngine("ann", {"ann": f"127.0.0.1:{free_ports(1)[0]}"}, str(tmp_path / "ann"))
    await node.start(ListHost())
    await node.stop()
    assert (tmp_path / "ann" / "identity.json").exists()


@pytest.mark.parametrize("wrong", ["ann", "bob", "listen"])
def test_url_instead_of_an_address_is_refused(tmp_path: Path, wrong: str) -> None:
    addresses = dict.fromkeys(("ann", "bob", "listen"), "127.0.0.1:1")
    addresses[wrong] = "http://127.0.0.1:1"
    listen = addresses.pop("listen")
    with pytest.raises(ConfigError, match=r"'http://127\.0\.0\.1:1' is not of the form host:port"):
        NativeEngine("ann", addresses, tmp_path, listen=listen)


async def test_damage_of_a_single_member_asks_for_a_backup(tmp_path: Path) -> None:
    await run_once(tmp_path)
    (segment,) = (tmp_path / "wal").glob("*.wal")
    data = bytearray(segment.read_bytes())
    data[8_240] ^= 1
    segment.write_bytes(data)
    node = engine(tmp_path)
    with pytest.raises(DataDamaged) as damaged:
        await node.start(ListHost())
    text = str(damaged.value)
    assert f"log segment {segment.name} is damaged at offset " in text
    assert f"This is the only member, so there is no other copy: restore {tmp_path}" in text
    assert segment.read_bytes() == data, "nothing was cut"
    assert "damaged at offset" in await refused(engine(tmp_path)), "and it is not held locked"


async def test_unrepairable_damage_asks_to_replace_the_member(
    tmp_path: Path,
) -> None:
    """Besides a record, both copies of the term are damaged."""
    await run_once(tmp_path)
    (segment,) = (tmp_path / "wal").glob("*.wal")
    data = bytearray(segment.read_bytes())
    for position in (8_240, 1_540, 2_052):
        data[position] ^= 1
    segment.write_bytes(data)
    text = await refused(engine(tmp_path, members=3, origin="ann"))
    assert f"remove this member from the group, delete {tmp_path}, add it again" in text


async def test_missing_log_is_damage(tmp_path: Path) -> None:
    """An empty log would not contain votes and acknowledged entries."""
    await run_once(tmp_path)
    for segment in (tmp_path / "wal").glob("*.wal"):
        segment.unlink()
    text = await refused(engine(tmp_path, members=3, origin="ann"))
    assert "this member's log is missing from" in text
    assert "remove this member" in text


@pytest.mark.parametrize("share", [0, 0.0001, 0.5])
async def test_truncated_log_file_is_damage(tmp_path: Path, share: float) -> None:
    """Also to an empty file, which looks like a crash at the first start."""
    await run_once(tmp_path)
    (path,) = (tmp_path / "wal").iterdir()
    os.truncate(path, int(path.stat().st_size * share))
    for _ in range(2):
        text = await refused(engine(tmp_path))
        assert "this member's log is missing" in text or "before its end" in text, text
        assert "restore" in text


async def test_start_after_a_crash_before_the_first_log(tmp_path: Path) -> None:
    await run_once(tmp_path, commands=0)
    identity = json.loads((tmp_path / "identity.json").read_text())
    (tmp_path / "identity.json").write_text(json.dumps({**identity, "has_log": False}))
    shutil.rmtree(tmp_path / "wal")
    await run_once(tmp_path)


async def test_directory_of_another_engine_is_refused(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    other = PySyncObjEngine("ann", {"ann": f"127.0.0.1:{port}"}, tmp_path)
    await other.start(ListHost())
    await other.stop()
    text = await refused(engine(tmp_path))
    assert "was written by the pysyncobj engine; this is the native engine" in text
    assert "restore a backup into new directories: from `raftyard backup save`" in text


async def test_directory_of_another_cluster_is_refused(tmp_path: Path) -> None:
    await run_once(tmp_path)
    text = await refused(engine(tmp_path, cluster="east"))
    assert "belongs to another cluster: its cluster is 'raftyard', this member's is 'east'" in text


async def test_directory_of_other_founders_is_refused(tmp_path: Path) -> None:
    """The other two are a majority without the entries that it acknowledged alone."""
    await run_once(tmp_path)
    text = await refused(engine(tmp_path, members=3))
    assert "from a group founded by ann, but the configured initial members are ann, bob" in text
    node = engine(tmp_path, members=3, join=True)  # in the group that it is in
    await node.start(ListHost())
    await wait_until(lambda: node.status().leader == "ann", 5)
    await node.stop()


def test_restored_backup_begins_a_new_group(
    tmp_path: Path,
) -> None:
    """A member with data from before the restore must be refused."""
    origins = set()
    for name, chunks in (("ann", [b"1", b"2"]), ("bob", [b"12"]), ("cas", [b"123"])):
        beginning = state_from_backup({"ann": "127.0.0.1:1"}, {}, chunks)
        write_data_directory(tmp_path / name, "raftyard", name, beginning)
        identity = json.loads((tmp_path / name / "identity.json").read_text())
        assert identity["origin"].startswith("backup ")
        origins.add(identity["origin"])
    assert len(origins) == 2, "the same backup, the same group"


async def test_data_of_0_1_0_may_belong_to_any_group(tmp_path: Path) -> None:
    await run_once(tmp_path)
    path = tmp_path / "identity.json"
    identity = json.loads(path.read_text())
    assert identity.pop("origin") == "ann"
    path.write_text(json.dumps(identity))
    for _ in range(2):
        node = engine(tmp_path, members=3)
        await node.start(ListHost())
        await wait_until(lambda at=node: at.status().leader == "ann", 5)
        await node.stop()


async def test_running_single_member_does_not_join_a_new_group(tmp_path: Path) -> None:
    """Two members of three start while the third still runs as a group of its own."""
    hosts = {name: ListHost() for name in ("ann", "bob", "cas")}
    alone = engine(tmp_path / "ann")
    await alone.start(hosts["ann"])
    await wait_until(lambda: alone.status().leader == "ann", 5)
    alone.propose([proposal(1)])
    await wait_until(lambda: bool(hosts["ann"].commands), 5)
    members = {"ann": alone.status().members[0].address}
    members |= zip(("bob", "cas"), (f"127.0.0.1:{port}" for port in free_ports(2)), strict=True)
    new = [
        NativeEngine(
            name, members, tmp_path / name, election_timeout_ms=200, heartbeat_interval_ms=40
        )
        for name in ("bob", "cas")
    ]
    try:
        for node in new:
            await node.start(hosts[node.node_id])
        await wait_until(lambda: all("ann" in it.member.transport.refusals() for it in new), 5)
        alone.propose([proposal(3)])
        await wait_until(lambda: len(hosts["ann"].commands) == 2, 5)
        await wait_until(lambda: all(it.member.awaited_founders == ["ann"] for it in new), 5)
        assert alone.status().leader == "ann"
        assert not (hosts["bob"].commands or hosts["cas"].commands)
        assert not any(host.is_halted() for host in hosts.values())
    finally:
        for node in (alone, *new):
            await node.stop()


async def test_refusal_of_a_member_with_its_own_group_names_the_remedy(
    tmp_path: Path,
) -> None:
    """After a first start without ``join``, correct settings are not enough."""
    ann = engine(tmp_path / "ann")
    await ann.start(ListHost())
    await wait_until(lambda: ann.status().leader == "ann", 5)
    ann.propose([proposal(1)])
    (port,) = free_ports(1)
    members = {"ann": ann.status().members[0].address, "bob": f"127.0.0.1:{port}"}
    await ann.change_membership([AddMember("bob", members["bob"], learner=True)], 5)
    cure = (
        "bob is from a group founded by ann, bob, not by ann. Keep one group. Stop the members "
        "of the other, and empty their directories, which loses their writes. Let them join the "
        "kept group, with --join (in Python: join=; in kvstore: `member add`)"
    )
    try:
        for join in (False, True):
            bob = NativeEngine("bob", members, tmp_path / "bob", join=join)
            with capture_logs() as logs:
                await bob.start(ListHost())
                await wait_until(
                    lambda logs=logs: (
                        {(line["event"], line["reason"]) for line in logs if "reason" in line}
                        >= {
                            ("a peer was refused", cure),
                            ("a peer refuses this member", f"ann refused: {cure}"),
                        }
                    ),
                    5,
                    "both say it",
                )
                await bob.stop()
            ann._running().transport._refusals.clear()
        shutil.rmtree(tmp_path / "bob")
        host = ListHost()
        bob = NativeEngine("bob", members, tmp_path / "bob", join=True)
        await bob.start(host)
        await wait_until(lambda: len(host.commands) == 1, 5, "the cure helps")
        await bob.stop()
    finally:
        await ann.stop()


async def test_wrong_peer_address_is_explained(tmp_path: Path) -> None:
    ann = engine(tmp_path / "ann")
    await ann.start(ListHost())
    address = ann.status().members[0].address
    (port,) = free_ports(1)
    members = {"bob": address, "cas": f"127.0.0.1:{port}"}
    cas = NativeEngine("cas", members, tmp_path / "cas", join=True)
    with capture_logs() as logs:
        await cas.start(ListHost())
        await wait_until(
            lambda: sum("this is ann, not bob" in str(line.get("reason")) for line in logs) == 2,
            5,
            "both say it",
        )
        await cas.stop()
    await ann.stop()
    assert "cas has a wrong address for bob: compare the URLs in --initial" in str(logs)


async def test_repeated_refusals_are_logged_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ann = engine(tmp_path)
    await ann.start(ListHost())
    address = ann.status().members[0].address

    async def asks(times: int, cluster: str) -> None:
        for _ in range(times):
            with pytest.raises(OSError, match=f"is of cluster {cluster}; this is cluster raftyard"):
                await handshake.ask_members(address, cluster, 5)

    with capture_logs() as logs:
        await asks(3, "east")
        await asks(3, "west")
        monkeypatch.setattr(dialling, "REPEAT_S", 0.0)
        await asks(1, "east")
        await ann.stop()
    told = [line["reason"].split()[4][:4] for line in logs if line["event"] == "a peer was refused"]
    assert told == ["east", "west", "east"]


async def test_directory_in_use_is_refused(tmp_path: Path) -> None:
    node = engine(tmp_path)
    await node.start(ListHost())
    try:
        assert f"in use by process {os.getpid()}" in await refused(engine(tmp_path))
    finally:
        await node.stop()


async def test_unreadable_directory_gives_a_storage_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "snap").touch()
    assert f"data directory {tmp_path} cannot be used" in await refused(engine(tmp_path))


async def test_request_ids_are_not_reused_after_a_quick_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A leader ignores forwarded messages with a known number."""
    monkeypatch.setattr("consensus.engines.native.member.time.time", lambda: 1_000.0)
    requests = []
    for _ in range(3):
        node = engine(tmp_path)
        await node.start(ListHost())
        requests.append(next(node._running().driver._request_ids))
        await node.stop()
    assert requests == [(second << 32) + 1 for second in (1_000, 1_001, 1_002)]
