"""Snapshot transfers, and how they are resumed."""

from __future__ import annotations

import asyncio
import itertools
import json
from collections.abc import Callable, Coroutine, Iterator
from pathlib import Path
from typing import Any, cast

import attrs
import pytest

from chaos.toxid.registry import Registry, new_toxic
from consensus.engines.native.config import Services
from consensus.engines.native.snapshots import outgoing
from consensus.engines.native.snapshots.incoming import (
    IncomingSnapshots,
    SnapshotHeader,
    SnapshotReceiver,
)
from consensus.engines.native.snapshots.outgoing import OutgoingSnapshots
from consensus.engines.native.snapshots.streams import SnapshotStreams
from consensus.errors import SnapshotRefused
from consensus.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    HeartbeatResponse,
    InstallSnapshot,
    SnapshotMeta,
)
from consensus.runtime.security.tls import TlsFiles, client_context, server_context
from consensus.statemachine import BytesSnapshot, StateSnapshot
from consensus.storage.records import crc32c
from consensus.storage.snapshots import StoredMeta
from consensus.transport.handshake import TransportConfig
from consensus.transport.tcp import TcpTransport
from tests.certificates import Authority
from tests.consensus.engines.native.groups import NAMES, PATIENCE_S, Group, started
from tests.consensus.engines.native.member import (
    ABC,
    Member,
    acknowledge,
    command,
    leader,
    noop,
    propose,
)
from tests.interop import free_ports
from tests.waiting import wait_until

DATA = json.dumps([f"command {number}" for number in range(100)]).encode()
META = StoredMeta(SnapshotMeta(50, 2, ABC), 40, 5_000)
HALF = len(DATA) // 2


def announced(name: bytes = b"a/1/1", term: int = 2, meta: StoredMeta = META) -> SnapshotHeader:
    return SnapshotHeader(name, "a", term, meta)


def temporary(member: Member) -> list[str]:
    """The unfinished snapshots in the store."""
    return [name for name in member.snapshot_files.names() if name.endswith(".tmp")]


def follower() -> Member:
    """A follower with a short log, in term 2."""
    member = Member()
    member.append((0, 0), noop(1, 1), command(2, 1), term=2, commit=2)
    return member


def half_received(member: Member) -> None:
    first = member.driver.incoming.begin(announced())
    assert first.offset == 0
    first.write(DATA[:HALF])
    first.close()


def installed(member: Member) -> list[str]:
    """The state machine's commands after all received data are restored."""
    member.driver.process_events()
    while member.driver.restore_slice():
        pass
    return member.host.commands


# -- receiving --------------------------------------------------------------------------------


def test_transfer_is_resumed() -> None:
    member = follower()
    half_received(member)
    second = member.driver.incoming.begin(announced())
    assert second.offset == HALF
    second.write(DATA[HALF:])
    second.finish(len(DATA), crc32c(DATA))
    second.close()
    assert installed(member) == json.loads(DATA)
    assert temporary(member) == []
    assert member.again().host.commands == json.loads(DATA)


def test_another_snapshot_discards_the_unfinished_one() -> None:
    elsewhere = StoredMeta(SnapshotMeta(60, 3, ABC), 50, 6_000)
    for other in (
        announced(b"a/1/2"),
        announced(meta=attrs.evolve(META, command_index=41)),
        announced(b"b/1/1", term=3, meta=elsewhere),
    ):
        member = follower()
        half_received(member)
        kept = temporary(member)
        assert len(kept) == 1
        assert member.driver.incoming.begin(other).offset == 0
        assert len(temporary(member)) == 1 and temporary(member) != kept


def test_damaged_snapshot_data_are_discarded() -> None:
    for rest, size, checksum in (
        (DATA[HALF:], len(DATA), crc32c(DATA) ^ 1),
        (DATA[HALF:], len(DATA) + 1, crc32c(DATA)),
        (bytes(len(DATA) - HALF), len(DATA), crc32c(DATA)),
        (DATA[HALF:-1], len(DATA), crc32c(DATA)),
    ):
        member = follower()
        half_received(member)
        second = member.driver.incoming.begin(announced())
        second.write(rest)
        with pytest.raises(SnapshotRefused, match="the received data are damaged"):
            second.finish(size, checksum)
        second.close()
        assert member.snapshot_files.names() == []
        assert installed(member) == ["2@1"]
        assert member.driver.incoming.begin(announced()).offset == 0


def test_new_stream_replaces_one_that_hangs() -> None:
    member = follower()
    first = member.driver.incoming.begin(announced())
    first.write(DATA[:HALF])
    second = member.driver.incoming.begin(announced())
    assert second.offset == HALF
    with pytest.raises(SnapshotRefused, match="another stream has replaced this one"):
        first.write(DATA[HALF:])
    first.close()
    second.write(DATA[HALF:])
    second.finish(len(DATA), crc32c(DATA))
    assert installed(member) == json.loads(DATA)


def test_snapshot_of_an_earlier_leader_is_refused() -> None:
    member = follower()
    with pytest.raises(SnapshotRefused, match="sent in term 1; this is term 2"):
        member.driver.incoming.begin(announced(term=1))
    later = member.driver.incoming.begin(announced(term=4))
    with pytest.raises(SnapshotRefused, match="sent in term 3; this is term 4"):
        member.driver.incoming.begin(announced(b"a/1/9", term=3))
    later.write(DATA)


def test_obsolete_snapshot_is_acknowledged_and_refused() -> None:
    member = follower()
    early = attrs.evolve(META, raft=SnapshotMeta(2, 1, ABC))
    with pytest.raises(SnapshotRefused, match="already at index 2"):
        member.driver.incoming.begin(announced(meta=early))
    member.sent.clear()
    member.driver.process_events()
    # Its leader never heard that it arrived, and would send it for ever.
    (answer,) = member.sent
    assert isinstance(answer, AppendEntriesResponse)
    assert (answer.success, answer.match_index) == (True, 2)
    soon = attrs.evolve(META, raft=SnapshotMeta(3, 2, ABC))
    reception = member.driver.incoming.begin(announced(meta=soon))
    reception.write(DATA[:HALF])
    member.append((2, 1), command(3, 2), term=2, commit=3)
    member.driver.tick()
    assert temporary(member) == []
    with pytest.raises(SnapshotRefused, match="obsolete"):
        reception.write(DATA[HALF:])


def test_restart_removes_an_unfinished_snapshot() -> None:
    member = follower()
    half_received(member)
    again = member.again()
    assert temporary(again) == []
    member.driver.close()
    assert temporary(member) == []


# -- sending ----------------------------------------------------------------------------------


class Frozen(BytesSnapshot):
    """Counts its releases."""

    released = 0

    def release(self) -> None:
        Frozen.released += 1


@pytest.fixture
def member() -> Member:
    """A follower; a leader behaves in the same way."""
    return follower()


@pytest.fixture
def sending(member: Member, monkeypatch: pytest.MonkeyPatch) -> OutgoingSnapshots:
    """Outgoing snapshots that are kept for three ticks."""
    monkeypatch.setattr(outgoing, "KEPT_ELECTION_TIMEOUTS", 3 / 10)
    Frozen.released = 0
    indexes = iter(range(2, 99))

    def freeze() -> tuple[StoredMeta, StateSnapshot]:
        return attrs.evolve(META, raft=SnapshotMeta(next(indexes), 1, ABC)), Frozen(DATA)

    return OutgoingSnapshots(member.driver.core, "1", freeze, lambda place: place, lambda share: 0)


def test_interrupted_transfer_offers_the_same_snapshot(sending: OutgoingSnapshots) -> None:
    first = sending.open("c")
    assert sending.open("a").id != first.id, "each member has its own"
    sending.broke("c")
    again = sending.open("c")
    assert (again.id, again.meta) == (first.id, first.meta)
    assert b"".join(again.chunks()) == DATA
    sending.refused("c")
    assert Frozen.released == 1
    assert sending.open("c").id != first.id


@pytest.mark.parametrize(("sufficient", "sent"), [(1, 2), (2, 2), (3, 3), (None, 3)])
def test_a_sufficient_saved_snapshot_is_offered_once(sufficient: int | None, sent: int) -> None:
    member = leader()
    for sequence in 1, 2, 3:
        propose(member, sequence)
        acknowledge(member)
        if sequence == 2:
            list(member.driver.take_snapshot())
    sending = member.driver.outgoing
    sending.sufficient_index = lambda peer: sufficient
    for peer, index in ("a", sent), ("c", sent), ("c", 3):
        snapshot = sending.open(peer)
        assert snapshot.meta.command_index == index
        assert json.loads(b"".join(snapshot.chunks())) == member.host.commands[:index]
        sending.arrived(peer)


def test_unused_snapshot_is_released(member: Member, sending: OutgoingSnapshots) -> None:
    sending.open("a")
    first = sending.open("c")
    sending.broke("c")
    for ticks in range(3):
        sending.tick()
        assert Frozen.released == 0, f"after {ticks} ticks"
        member.driver.core.tick()
    sending.tick()
    assert Frozen.released == 1, "and what is being sent is not given back"
    assert sending.open("c").id != first.id


def test_snapshot_before_the_log_is_not_offered_again(
    member: Member, sending: OutgoingSnapshots
) -> None:
    first = sending.open("c")
    sending.broke("c")
    member.append((2, 1), command(3, 2), term=2, commit=3)
    member.driver.compact_log(2)
    assert member.driver.core.log.snapshot.index > first.meta.raft.index
    assert sending.open("c").id != first.id
    assert Frozen.released == 1


def test_close_releases_snapshots(sending: OutgoingSnapshots) -> None:
    sending.open("a")
    sending.open("c")
    sending.broke("a")
    sending.close()
    assert Frozen.released == 1
    sending.broke("c")
    assert Frozen.released == 2


def go_on(member: Member, *sequences: int) -> None:
    """Commit commands without "c", each in its own entry."""
    for sequence in sequences:
        propose(member, sequence)
        acknowledge(member)


def test_log_keeps_entries_for_a_member_that_gets_a_snapshot() -> None:
    """Under load it would otherwise need another snapshot each time."""
    member = leader(snapshot_entries=10)
    driver, log = member.driver, member.driver.core.log
    go_on(member, *range(1, 6))
    snapshot = driver.outgoing.open("c")
    go_on(member, *range(6, 31))
    assert not driver.needs_compaction
    driver.compact_log(30)
    assert log.snapshot.index == snapshot.meta.raft.index
    driver.outgoing.arrived("c")
    go_on(member, *range(31, 41))
    driver.compact_log(40)
    assert log.snapshot.index == snapshot.meta.raft.index, "it has the snapshot, and not the rest"
    acknowledge(member, "c")
    driver.tick()
    assert driver.needs_compaction
    driver.compact_log(40)
    assert log.snapshot.index == log.last_index, "it has caught up"


def test_limit_on_entries_kept_for_a_member(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outgoing, "HELD_COMMANDS_MAX", 12)
    member = leader(snapshot_entries=10)
    go_on(member, *range(1, 6))
    member.driver.outgoing.open("c")
    go_on(member, *range(6, 31))
    assert member.driver.needs_compaction
    member.driver.compact_log(30)
    log = member.driver.core.log
    assert log.snapshot.index == log.last_index - 12


def test_limit_on_bytes_kept_for_a_member() -> None:
    member = leader(log_bytes_max=3000)
    driver, log = member.driver, member.driver.core.log

    def compacted_bytes() -> int:
        assert driver.needs_compaction
        driver.compact_log(200)
        return sum(len(entry.data) for entry in log.slice(log.first_index, log.last_index + 1))

    go_on(member, 1)
    driver.outgoing.open("c")
    go_on(member, *range(2, 201))
    assert driver.outgoing.is_urgent()
    assert 3000 < compacted_bytes() < 6000
    driver.outgoing.broke("c")
    assert compacted_bytes() < 3000


async def transfer(member, send, monkeypatch) -> None:
    """Send a snapshot to "c", with ``send`` in place of the connection."""
    tasks: list[asyncio.Task[None]] = []

    def spawn(work: Coroutine[None, None, None]) -> None:
        tasks.append(asyncio.get_running_loop().create_task(work))

    transport = TcpTransport(
        TransportConfig(node_id="a", cluster="c", listen="127.0.0.1:0"), cast("Any", None)
    )
    monkeypatch.setattr(transport, "send_snapshot", send)
    driver = member.driver
    services = Services(lambda: None, spawn, pytest.fail)
    SnapshotStreams(
        driver.core, driver._host, driver.incoming, driver.outgoing, transport, services
    ).send("c")
    await asyncio.gather(*tasks)


async def test_transfer_becomes_urgent_near_the_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(outgoing, "HELD_COMMANDS_MAX", 12)
    member = leader(snapshot_entries=10)
    go_on(member, *range(1, 6))
    hurried: list[bool] = []

    async def send(
        peer: str, term: int, header: Any, chunks: Iterator[bytes], hurries: Callable[[], bool]
    ) -> None:
        for sequences in (range(6, 12), range(12, 13)):
            go_on(member, *sequences)
            hurried.append(hurries())

    await transfer(member, send, monkeypatch)
    assert hurried == [False, True]


async def test_entries_follow_a_snapshot_although_the_log_was_compacted_meanwhile(monkeypatch):
    """The member acknowledges the snapshot only after a sync. It gets no second one until then."""
    member = leader(snapshot_entries=10)
    go_on(member, *range(1, 21))
    member.driver.compact_log(5)
    sent = member.receive(HeartbeatResponse("c", "b", 1, 0))
    assert [type(message) for message in sent] == [InstallSnapshot]
    snapshot_index = member.driver.core.applied_index

    async def send(*_):
        member.driver.compact_log(20)

    await transfer(member, send, monkeypatch)
    member.sent.clear()
    propose(member, 21)
    (message,) = [message for message in member.sent if message.receiver == "c"]
    assert isinstance(message, AppendEntries)
    assert message.prev_log_index == snapshot_index


# -- a running group --------------------------------------------------------------------------

CUT_AFTER_BYTES = 800_000
COMMAND_BYTES = 10_000


class Streams:
    """Records the range of bytes of each stream, by snapshot."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self.ranges: dict[bytes, list[list[int]]] = {}
        self.finished: dict[bytes, int] = {}
        begin, write, finish = (
            IncomingSnapshots.begin,
            SnapshotReceiver.write,
            SnapshotReceiver.finish,
        )
        names: dict[SnapshotReceiver, bytes] = {}

        def begin_seen(incoming: IncomingSnapshots, announced: SnapshotHeader) -> SnapshotReceiver:
            reception = begin(incoming, announced)
            names[reception] = announced.id
            place = [reception.offset, reception.offset]
            self.ranges.setdefault(announced.id, []).append(place)
            return reception

        def write_seen(reception: SnapshotReceiver, chunk: bytes) -> None:
            write(reception, chunk)
            self.ranges[names[reception]][-1][1] += len(chunk)

        def finish_seen(reception: SnapshotReceiver, size: int, checksum: int) -> None:
            finish(reception, size, checksum)
            self.finished[names[reception]] = size

        patch.setattr(IncomingSnapshots, "begin", begin_seen)
        patch.setattr(SnapshotReceiver, "write", write_seen)
        patch.setattr(SnapshotReceiver, "finish", finish_seen)


def tls_settings(directory: Path) -> dict[str, Any]:
    """TLS settings with one certificate for all members."""
    authority = Authority(directory / "tls")
    cert, key = authority.sign("member")
    files = TlsFiles(cert=cert, key=key, trusted_ca=authority.file)
    return {"tls_server": server_context(files), "tls_client": client_context(files)}


async def away_past_compaction(running: Group, victim: str) -> None:
    """Stop a member until the leader's log does not contain its last entry any more."""
    await running.stop(victim)
    await running.propose(120, size=COMMAND_BYTES)
    leader = await running.led()
    core = running.engine(leader)._running().driver.core
    await wait_until(lambda: core.log.snapshot.index > 20, PATIENCE_S, "the log is shortened")


@pytest.mark.slow
@pytest.mark.parametrize("secure", [False, True], ids=["plain", "tls"])
async def test_interrupted_transfers_send_no_data_twice(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, secure: bool
) -> None:
    """Each connection to the restarted member is cut after ``CUT_AFTER_BYTES``."""
    victim = NAMES[-1]
    (port,) = free_ports(1)
    proxies = Registry(seed=1)
    dial: dict[str, str] = {}
    running = Group(
        tmp_path,
        snapshot_entries=20,
        election_timeout_ms=1_000,
        heartbeat_interval_ms=100,
        dial=dial,
        **(tls_settings(tmp_path) if secure else {}),
    )
    try:
        upstream = running.addresses[victim]
        dial[upstream] = f"127.0.0.1:{port}"
        proxy = await proxies.create(victim, f"127.0.0.1:{port}", upstream, True)
        async with started(running):
            await away_past_compaction(running, victim)
            seen = Streams(monkeypatch)
            limit = {"bytes": CUT_AFTER_BYTES}
            proxy.add_toxic(new_toxic("limit_data", "cut", "upstream", 1.0, limit))
            await running.start(victim)
            await wait_until(lambda: bool(seen.finished), PATIENCE_S, "a snapshot arrives")
            proxies.remove_toxic(proxy, "cut")
            await running.caught_up()
    finally:
        proxies.close()
    for name, ranges in seen.ranges.items():
        for earlier, later in itertools.pairwise(ranges):
            assert later[0] == earlier[1], f"{name!r} came as {ranges}"
    for name, size in seen.finished.items():
        assert size > 2 * CUT_AFTER_BYTES
        assert seen.ranges[name][0][0] == 0 and seen.ranges[name][-1][1] == size
    assert any(place[0] > 0 for ranges in seen.ranges.values() for place in ranges)
