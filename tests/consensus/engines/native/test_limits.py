"""Limits on commands, names and members."""

from __future__ import annotations

import asyncio
import contextlib
import re
import socket
from pathlib import Path
from typing import Any

import pytest

from consensus import Node
from consensus.engine import COMMAND_BYTES_LIMIT, COMMAND_BYTES_MAX
from consensus.engines.native import NativeEngine
from consensus.engines.native.membership.limits import CONTEXT_BYTES_MAX, NAME_BYTES_MAX
from consensus.errors import ChangeRefused, CommandTooLarge, ConfigError, ProposalDropped
from consensus.raft.changes import MEMBERS_MAX, next_configuration
from consensus.raft.configuration import Configuration
from consensus.raft.messages import LogEntry, Propose, ProposeRejected
from consensus.storage.files import RealFileSystem
from consensus.storage.records import encode
from consensus.storage.wal import WriteAheadLog
from consensus.testing.machines import RecordingMachine
from consensus.transport.codec import FRAME_BYTES_MAX
from consensus.transport.streams import CHUNK_BYTES_MAX, _bounded
from consensus.types import AddMember, Proposal, ProposalId
from tests.consensus.engines.native.groups import Group, group, started
from tests.consensus.engines.native.member import Member, acknowledge, command, leader, noop
from tests.consensus.links import Link
from tests.interop import free_ports

MIB = 1024 * 1024
OLD_RECORD_BYTES_MAX = 256 * MIB
"""Longest record and frame that release 0.1.0 reads."""


def proposals(count: int, size: int, first: int = 1) -> list[Proposal]:
    """Proposals of member 1."""
    return [Proposal(ProposalId(1, 1, first + n), 0, bytes(size)) for n in range(count)]


@pytest.mark.slow
def test_longest_command_fits_in_records_and_frames() -> None:
    member = leader()
    (largest,) = proposals(1, COMMAND_BYTES_LIMIT)
    member.driver.submit([largest])
    entry = member.driver.core.log.slice(2, 3)[0]
    assert len(entry.data) <= member.driver.core.config.entry_bytes_max
    assert len(encode(entry)) < OLD_RECORD_BYTES_MAX <= FRAME_BYTES_MAX


def test_too_long_entry_is_neither_appended_nor_forwarded() -> None:
    member = leader()
    config = member.driver.core.config
    last = member.driver.core.log.last_index
    member.driver.submit(proposals(1, config.entry_bytes_max))
    assert isinstance(member.host.outcomes[1], CommandTooLarge)
    said = member.receive(
        Propose(
            sender="a",
            receiver="b",
            term=member.driver.core.term,
            request=1,
            commands=(bytes(config.entry_bytes_max + 1),),
        )
    )
    assert [type(message) for message in said] == [ProposeRejected]
    assert member.driver.core.log.last_index == last


def test_leader_writes_large_commands_in_several_turns() -> None:
    """A single write and sync would delay its heartbeats beyond an election timeout."""
    member = leader()
    core = member.driver.core
    member.driver.submit(proposals(40, MIB))
    member.driver.process_events()
    placed = []
    while len(member.host.commands) < 40:
        assert 0 < core.uncommitted_bytes <= core.config.inflight_bytes_max
        placed.append(core.log.last_index)
        acknowledge(member)
    assert len(placed) >= 5
    assert member.host.outcomes == {}


def test_follower_forwards_large_commands_in_several_messages() -> None:
    member = Member("b")
    member.append((0, 0), noop(1, 1), term=1, commit=1)
    member.sent.clear()
    member.driver.submit(proposals(40, MIB))
    member.driver.process_events()
    sent = [message for message in member.sent if isinstance(message, Propose)]
    assert 1 < len(sent) <= 8
    assert all(sum(map(len, message.commands)) < 2 * MIB for message in sent)
    assert member.host.outcomes == {}, "the others wait"
    member.append((1, 1), noop(2, 2), term=2, commit=2, sender="c")
    dropped = member.host.outcomes
    assert len(dropped) == len(sent), "the new leader is sent what has waited, in order"
    assert all(isinstance(error, ProposalDropped) for error in dropped.values())
    assert member.driver.pending.can_send_queued
    member.driver.process_events()
    again = [message for message in member.sent if isinstance(message, Propose)]
    assert {message.receiver for message in again} == {"c"}


@pytest.mark.slow
def test_open_a_log_with_a_longer_record_than_0_1_0_reads(
    tmp_path: Path,
) -> None:
    log = WriteAheadLog(RealFileSystem(tmp_path))
    log.open()
    data = command(1, 1).data
    large = LogEntry(1, 1, command(1, 1).kind, data + bytes(OLD_RECORD_BYTES_MAX))
    log.append([large])
    log.append([command(2, 1)])
    log.close()
    found = WriteAheadLog(RealFileSystem(tmp_path)).open()
    assert [len(entry.data) for entry in found.entries] == [len(large.data), len(data)]


@pytest.mark.parametrize("size", [0, COMMAND_BYTES_LIMIT + 1])
def test_invalid_command_limit_is_refused(tmp_path: Path, size: int) -> None:
    with pytest.raises(ConfigError, match=f"from 1 to {COMMAND_BYTES_LIMIT}"):
        NativeEngine("a", {"a": "127.0.0.1:1"}, tmp_path, command_bytes_max=size)


@pytest.mark.slow
async def test_longest_commands_cause_no_election(
    tmp_path: Path,
) -> None:
    async with group(tmp_path, election_timeout_ms=3000, heartbeat_interval_ms=100) as running:
        leads = await running.led()
        term = running.nodes[leads].status().engine.term
        follower = await running.follower()
        for name in (leads, follower):
            node = running.nodes[name]
            await node.propose(bytes(COMMAND_BYTES_MAX), timeout_s=30)
            with pytest.raises(CommandTooLarge, match=f"{COMMAND_BYTES_MAX + 1} bytes was not"):
                await node.propose(bytes(COMMAND_BYTES_MAX + 1))
            await asyncio.gather(*[node.propose(bytes(MIB), timeout_s=30) for _ in range(30)])
        assert {node.status().engine.term for node in running.nodes.values()} == {term}


@pytest.mark.slow
async def test_longest_names_and_contexts(tmp_path: Path) -> None:
    names = [letter * NAME_BYTES_MAX for letter in "abc"]
    addresses = [f"127.0.0.1:{port}" for port in free_ports(4)]
    members = dict(zip(names, addresses, strict=False))
    contexts = {name: bytes(CONTEXT_BYTES_MAX) for name in names}
    nodes = [
        Node(
            RecordingMachine(),
            NativeEngine(name, members, tmp_path / name[0], contexts=contexts, cluster="c" * 1024),
        )
        for name in names
    ]
    try:
        for node in nodes:
            await node.start()
        await nodes[0].read_index(timeout_s=30)
        for node in nodes:
            await node.propose(b"through every member", timeout_s=30)
        too_long = AddMember("d" * (NAME_BYTES_MAX + 1), addresses[3])
        with pytest.raises(ChangeRefused, match="1025 bytes; at most 1024 are allowed"):
            await nodes[0].change_membership([too_long])
        with pytest.raises(ChangeRefused, match="the context of member d has 65537 bytes"):
            kept = bytes(CONTEXT_BYTES_MAX + 1)
            await nodes[0].change_membership([AddMember("d", addresses[3], context=kept)])
        with pytest.raises(CommandTooLarge, match="a request of"):
            await nodes[0].ask_leader(bytes(COMMAND_BYTES_LIMIT + 1))
    finally:
        for node in nodes:
            await node.stop()


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"cluster": "c" * 1025}, "the cluster's name has 1025 bytes; at most 1024"),
        ({"contexts": {"a": bytes(65_537)}}, "the context of member a has 65537 bytes"),
        (
            {"members": {"a": "h" * 1023 + ":1"}},
            "the address of member a has 1025 bytes; at most 1024",
        ),
        (
            {"members": {"a": "h:1", **{f"{n}": "h:1" for n in range(128)}}},
            "a group of 129 members; at most 128 are allowed",
        ),
        (
            {"members": {"a": "h:1", **{f"{n}" * 500: "h:1" for n in range(10, 50)}}},
            "the list of all members' names has 40081 bytes; at most 32768",
        ),
    ],
)
def test_invalid_founding_members_are_refused(
    tmp_path: Path, settings: dict[str, Any], message: str
) -> None:
    members = settings.pop("members", {"a": "127.0.0.1:1"})
    with pytest.raises(ConfigError, match=re.escape(message)):
        NativeEngine("a", members, tmp_path, **settings)


def test_limit_on_members() -> None:
    member = leader()
    core = member.driver.core
    full = Configuration.of([*"abc"], [f"learner{number}" for number in range(MEMBERS_MAX - 3)])
    core.log.configurations[-1] = (core.log.configurations[-1][0], full)
    with pytest.raises(ChangeRefused, match="a group has at most 128 members"):
        next_configuration(core, [AddMember("one too many", "h:1")])


def test_long_snapshot_chunk_is_split() -> None:
    """A state machine may return its state as one chunk that is longer than a frame."""
    whole = bytes(range(256)) * 10_000
    pieces = list(_bounded([b"", b"head", whole]))
    assert pieces[:2] == [b"", b"head"]
    assert b"".join(pieces) == b"head" + whole
    assert max(map(len, pieces)) == CHUNK_BYTES_MAX


class SlowLink(Link):
    """A link with 5 MB/s in each direction and small buffers."""

    async def heal(self) -> None:
        bound = socket.socket()
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bound.bind(("127.0.0.1", self._port))
        self._server = await asyncio.start_server(self._accept, sock=bound)

    @staticmethod
    async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(50_000):
                writer.write(data)
                await writer.drain()
                await asyncio.sleep(len(data) / 5e6)


@pytest.mark.slow
async def test_long_transfer_on_a_slow_link_causes_no_election(
    tmp_path: Path,
) -> None:
    """Heartbeats wait behind the command for 3 s."""
    running = Group(tmp_path, election_timeout_ms=1000, heartbeat_interval_ms=100)
    async with contextlib.AsyncExitStack() as links:
        dial = {}
        for address in running.addresses.values():
            dial[address] = (await links.enter_async_context(SlowLink(address))).address
        running.settings["dial"] = dial
        async with started(running):
            leads = await running.led()
            term = running.nodes[leads].status().engine.term
            for name in (leads, await running.follower()):
                await running.nodes[name].propose(bytes(COMMAND_BYTES_MAX), timeout_s=60)
            assert {node.status().engine.term for node in running.nodes.values()} == {term}
