"""Start of a driver with the log, snapshots and state machine that a crash left."""

from __future__ import annotations

import random

import pytest

from consensus.engines.native.driver import HELD_APPLIED
from consensus.errors import DataDamaged, OutcomeUnknown, StorageError
from consensus.raft.configuration import Configuration
from consensus.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    InstallSnapshot,
    ReadIndex,
    ReadIndexResponse,
    RequestVote,
    RequestVoteResponse,
    SnapshotMeta,
)
from consensus.storage.snapshots import StoredMeta
from consensus.types import Position
from tests.consensus.engines.native.member import (
    ABC,
    ListHost,
    Member,
    command,
    leader,
    noop,
    propose,
)
from tests.consensus.storage.images import MemoryFiles, crash_images


def test_commit_index_after_a_crash_covers_only_written_entries() -> None:
    """Without the new entries, the new commit index would cover entries of an older leader."""
    member = Member()
    member.append((0, 0), noop(1, 1), *(command(index, 1) for index in range(2, 31)), term=1)
    before = len(member.log_files.operations)
    new = [noop(2, 2), *(command(index, 2) for index in range(3, 31))]
    member.append((1, 1), *new, term=2, commit=25)
    committed = [f"{index}@2" for index in range(3, 26)]
    assert member.host.commands == committed
    images = 0
    for done, image in crash_images(member.log_files.operations, random.Random(1), subsets=10):
        if done > before:
            found = member.again(image).host.commands
            assert found == committed[: len(found)], "entries of a deposed leader were applied"
            images += 1
    assert images > 100


def test_term_after_a_crash_is_at_least_that_of_the_log() -> None:
    """A crash may leave new entries without the hard state that follows them."""
    member = Member()
    member.append((0, 0), noop(1, 1), term=1)
    before = len(member.log_files.operations)
    member.append((1, 1), *(command(index, 5) for index in range(2, 20)), term=5)
    terms = set()
    for done, image in crash_images(member.log_files.operations, random.Random(1)):
        if done > before:
            core = member.again(image).driver.core
            assert core.term >= core.log.last_term
            # Of the vote that may have been lost it knows only that it gives no other.
            assert core.voted_for in (None, core.node_id)
            terms.add((core.term, core.log.last_index))
    assert (5, 19) in terms
    assert {term for term, _ in terms} == {1, 5}


def test_vote_is_synced_before_it_is_sent() -> None:
    member = Member()
    member.driver.core.now_ticks = 100
    ask = RequestVote(sender="c", receiver="b", term=3, last_log_index=0, last_log_term=0)
    (answer,) = member.receive(ask)
    assert isinstance(answer, RequestVoteResponse)
    assert answer.granted
    again = member.again()
    assert (again.driver.core.term, again.driver.core.voted_for) == (3, "c")


def test_entries_are_synced_before_they_are_acknowledged() -> None:
    member = Member()
    heard: list[int] = []

    def say(message: object) -> None:
        if isinstance(message, AppendEntriesResponse):
            last_write = max(
                number
                for number, operation in enumerate(member.log_files.operations)
                if operation.kind == "write" and b"2@1" in (operation.data or b"")
            )
            assert any(o.kind == "sync" for o in member.log_files.operations[last_write:])
            heard.append(message.match_index)

    member.driver._send = say
    member.append((0, 0), noop(1, 1), command(2, 1), term=1)
    assert heard == [2]


def test_compaction_stores_only_the_commit_index_on_disk() -> None:
    """Entries of a new leader, committed already, are here but not written yet: an older leader's
    are in their place on disk."""
    member = Member(snapshot_entries=1)
    old = [noop(1, 1), *(command(index, 1) for index in range(2, 6))]
    member.append((0, 0), *old, term=1, commit=3)
    member.driver.receive(
        AppendEntries(
            sender="c",
            receiver="b",
            term=2,
            prev_log_index=3,
            prev_log_term=1,
            entries=(command(4, 2), command(5, 2)),
            leader_commit=5,
        )
    )
    member.driver.compact_log(member.host.at.index)
    host = ListHost((member.host.at, member.host.commands))
    again = member.again(host=host)  # before anything else was written
    assert again.host.commands == ["2@1", "3@1"]


# -- snapshots, logs and machines that do not belong together --------------------------------------


def stored_at(index: int, term: int, command_index: int) -> StoredMeta:
    return StoredMeta(SnapshotMeta(index, term, ABC), command_index, 5_000)


def put_aside(member: Member, meta: StoredMeta, commands: list[str]) -> None:
    """Store a received snapshot that was not installed before the crash."""
    writer = member.driver.snapshots.writer(meta)
    writer.write(str(commands).replace("'", '"').encode())
    writer.finish()


def test_start_with_a_snapshot_beyond_the_log() -> None:
    member = Member()
    member.append((0, 0), noop(1, 1), command(2, 1), term=1, commit=2)
    put_aside(member, stored_at(50, 3, 40), ["from snapshot"])
    again = member.again()
    assert again.host.commands == ["from snapshot"]
    core = again.driver.core
    assert (core.log.snapshot.index, core.applied_index, core.commit_index) == (50, 50, 50)
    assert core.term == 3
    again.append((50, 3), command(51, 3, "next"), term=3, commit=51)
    assert again.host.commands == ["from snapshot", "next"]
    assert again.host.at.index == 41


def test_start_with_a_snapshot_that_contradicts_the_log() -> None:
    """The log's entries at that index were never committed."""
    member = Member()
    entries = [noop(1, 1), *(command(index, 1) for index in range(2, 41))]
    member.append((0, 0), *entries, term=1, commit=2)
    put_aside(member, stored_at(20, 2, 15), ["from snapshot"])
    again = member.again()
    core = again.driver.core
    assert (core.log.snapshot.index, core.log.last_index, core.commit_index) == (20, 20, 20)
    assert again.host.commands == ["from snapshot"]


def test_start_with_a_snapshot_inside_the_log() -> None:
    member = Member()
    entries = [noop(1, 1), *(command(index, 1) for index in range(2, 41))]
    member.append((0, 0), *entries, term=1, commit=30)
    for _ in member.driver.take_snapshot():
        pass
    again = member.again()
    assert again.driver.core.log.last_index == 40
    assert again.host.commands == [f"{index}@1" for index in range(2, 31)]


def test_start_with_a_damaged_snapshot_keeps_the_log() -> None:
    """Whatever it says of itself: first it is checked whole, then the log is dropped.

    The member goes on with its log: a snapshot that the log did not make way for was never
    acknowledged.
    """
    member = Member()
    member.append((0, 0), noop(1, 1), command(2, 1), term=1, commit=2)
    put_aside(member, stored_at(50, 3, 40), ["from snapshot"])
    (name,) = member.snapshot_files.names()
    image = member.snapshot_files.image()
    for position in range(0, len(image[name]), 3):
        damaged = bytearray(image[name])
        damaged[position] ^= 4
        logs = MemoryFiles(member.log_files.image())
        again = Member(log_files=logs, snapshot_files=MemoryFiles({name: bytes(damaged)}))
        assert again.host.commands == ["2@1"]
        assert not again.driver.damage
        assert logs.image() == member.log_files.image()
    assert member.again().host.commands == ["from snapshot"]


def test_missing_snapshot_before_the_log_is_damage() -> None:
    member = Member(bootstrap=Configuration.of("b"))
    entries = [noop(1, 1), *(command(index, 1) for index in range(2, 41))]
    member.append((0, 0), *entries, term=1, commit=40)
    for _ in member.driver.take_snapshot():
        pass
    assert member.driver.core.log.snapshot.index > 0
    member.snapshot_files.contents.clear()
    with pytest.raises(DataDamaged, match="neither the machine nor a snapshot file reaches"):
        member.again()


def test_durable_machine_continues_if_the_log_confirms_it() -> None:
    member = Member()
    entries = [noop(1, 1), *(command(index, 1) for index in range(2, 11))]
    member.append((0, 0), *entries, term=1, commit=10)
    host = ListHost((Position(4, 1, 9), ["kept"] * 4))
    again = member.again(host=host)
    again.append((10, 1), term=1, commit=10)
    assert host.discarded == []
    assert host.commands == ["kept"] * 4 + [f"{index}@1" for index in range(6, 11)]


@pytest.mark.parametrize("position", [Position(4, 2, 9), Position(4, 1, 9, group_id=3)])
def test_durable_machine_is_rebuilt_if_the_log_does_not_confirm_it(position: Position) -> None:
    """The rule of ``Engine.start``: another term or another group."""
    member = Member()
    entries = [noop(1, 1), *(command(index, 1) for index in range(2, 11))]
    member.append((0, 0), *entries, term=1, commit=10)
    host = ListHost((position, ["foreign"]))
    again = member.again(host=host)
    again.append((10, 1), term=1, commit=10)
    assert len(host.discarded) == 1
    assert host.commands == [f"{index}@1" for index in range(2, 11)]


def test_machine_ahead_of_its_log_is_damage() -> None:
    """Only synced entries are applied. A single member keeps its data."""
    member = Member()
    entries = [noop(1, 1), *(command(index, 1) for index in range(2, 11))]
    member.append((0, 0), *entries, term=1, commit=10)
    host = ListHost((Position(12, 1, 9), ["known"] * 12))
    again = member.again(host=host)
    assert again.driver.damage == "the log ends at index 9, and the machine has applied index 12"
    assert again.driver.core.repairing
    assert len(host.discarded) == 1
    alone = Member(bootstrap=Configuration.of("b"))
    alone.append((0, 0), *entries, term=1, commit=10)
    host = ListHost((Position(12, 1, 9), ["known"] * 12))
    with pytest.raises(DataDamaged, match="the machine has applied index 12"):
        alone.again(host=host)
    assert host.discarded == []


def test_snapshot_is_installed_while_running() -> None:
    member = Member()
    member.append((0, 0), noop(1, 1), command(2, 1), term=1, commit=2)
    meta = stored_at(50, 1, 40)
    put_aside(member, meta, ["from snapshot"])
    message = InstallSnapshot(sender="a", receiver="b", term=1, snapshot=meta.raft)
    member.install(message, meta)
    assert member.host.commands == ["from snapshot"]
    assert member.again().host.commands == ["from snapshot"]


def test_proposals_covered_by_a_snapshot_are_unknown() -> None:
    """The log that would have shown their outcome is gone."""
    member = leader()
    propose(member, 1)
    meta = stored_at(50, 2, 40)
    put_aside(member, meta, ["from snapshot"])
    member.install(InstallSnapshot(sender="c", receiver="b", term=2, snapshot=meta.raft), meta)
    assert member.host.commands == ["from snapshot"]
    assert isinstance(member.host.outcomes[1], OutcomeUnknown)


def test_entries_committed_during_a_restore_are_applied_after_it() -> None:
    """Meanwhile entries are acknowledged, and reads wait."""
    member = Member()
    member.append((0, 0), noop(1, 1), command(2, 1), term=1, commit=2)
    meta = stored_at(50, 1, 40)
    put_aside(member, meta, ["from snapshot"])
    message = InstallSnapshot(sender="a", receiver="b", term=1, snapshot=meta.raft)
    member.driver.receive_snapshot(message, meta)
    member.driver.process_events()
    assert member.driver.restoring
    assert member.host.commands == ["2@1"], "nothing was restored inside the turn of the message"
    reads: list[int | None] = []
    member.driver.read_index(reads.append)
    entries = [command(index, 1) for index in range(51, 951)]
    asked, answer = member.append((50, 1), *entries, term=1, commit=950)
    assert isinstance(asked, ReadIndex)
    assert isinstance(answer, AppendEntriesResponse) and answer.match_index == 950
    member.receive(
        ReadIndexResponse(sender="a", receiver="b", term=1, request=asked.request, index=60)
    )
    assert not member.driver.needs_compaction
    slices = 1
    while member.driver.restore_slice():
        assert not reads
        slices += 1
    assert slices > 900 // HELD_APPLIED
    assert member.host.commands == ["from snapshot", *(f"{i}@1" for i in range(51, 951))]
    assert reads == [940]
    member.append((950, 1), command(951, 1, "after"), term=1, commit=951)
    assert member.host.commands[-1] == "after"


def test_crash_during_snapshot_installation() -> None:
    member = Member()
    entries = [noop(1, 1), *(command(index, 1) for index in range(2, 11))]
    member.append((0, 0), *entries, term=4, commit=5)
    before = len(member.log_files.operations)
    meta = stored_at(50, 4, 40)
    put_aside(member, meta, ["from snapshot"])
    message = InstallSnapshot(sender="a", receiver="b", term=4, snapshot=meta.raft)
    member.install(message, meta)
    for done, image in crash_images(member.log_files.operations, random.Random(2)):
        if done > before:
            again = member.again(image)
            assert again.host.commands == ["from snapshot"]
            assert again.driver.core.term == 4, "the term was forgotten"
            assert again.driver.core.log.snapshot.index == 50


def test_configuration_is_read_from_the_snapshot() -> None:
    member = Member(bootstrap=Configuration.of("abc"))
    meta = StoredMeta(SnapshotMeta(50, 3, Configuration.of("abcd", "e")), 40, 5_000)
    put_aside(member, meta, [])
    assert member.again().driver.core.configuration == Configuration.of("abcd", "e")


def test_refused_log_is_closed() -> None:
    member = Member()
    member.append((0, 0), noop(1, 1), command(2, 1), term=1, commit=2)
    member.driver.close()
    files = MemoryFiles(member.log_files.image())
    for position in (8_240, 1_540, 2_052):  # a record, and both notes of the term
        files.contents["00000000000000000001.wal"][position] ^= 1
    with pytest.raises(StorageError):
        Member(log_files=files)
    assert files.open_files == 0


@pytest.mark.parametrize("preferred", [False, True])
def test_complete_log_is_applied_unless_the_snapshot_is_preferred(preferred: bool) -> None:
    member = Member()
    member.append((0, 0), command(1, 1, "log"), term=1, commit=1)
    writer = member.driver.snapshots.writer(StoredMeta(SnapshotMeta(1, 1, ABC), 1, 0, preferred))
    writer.write(b'["snapshot"]')
    writer.finish()
    assert member.again().host.commands == ["snapshot" if preferred else "log"]
