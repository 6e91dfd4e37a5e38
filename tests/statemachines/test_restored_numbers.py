"""Fencing tokens and event positions never repeat after a restore or a forced new cluster."""

import asyncio
import contextlib
import itertools

import pytest

from consensus import (
    MethodMachine,
    Refused,
    Replay,
    Replica,
    command,
    context,
    events,
    with_options,
)
from consensus.deployment.versions.activation import Activation
from consensus.errors import EventsCompacted
from consensus.launcher.ports import free_addresses
from consensus.machines.signatures.encoding import encode_call
from consensus.runtime.restores import Restore, first_position, is_in_gap, token_after
from consensus.services.events.history import EventHistory
from consensus.types import Entry
from statemachines import Elections, Locks, Queue, Semaphores, move_subscription, subscribe

pytestmark = pytest.mark.slow

LOAD = 300


class Feed(MethodMachine):
    @command
    def post(self, text: str) -> None:
        context.emit(text)


class LabelledFeed(Feed, label="v1"):
    pass


def post_together(feed, prefix):
    async def post():
        await asyncio.gather(*(feed.post.aio(f"{prefix} {each}") for each in range(LOAD)))

    asyncio.run(post())


def read(feed, after, count):
    with events(feed, after=after) as stream:
        return [next(stream) for _ in range(count)]


def grant_tokens(group, name):
    """Return a token from each place that issues one, including the grants to waiters."""
    locks, semaphores, elections, jobs = map(group.proxy, (Locks, Semaphores, Elections, Queue))
    jobs.push(name)
    semaphores.configure(name, 1)
    tokens = [
        locks.acquire(name, "first", 1000)["token"],
        semaphores.acquire(name, "first", ttl_ms=1000)["token"],
        elections.campaign(name, "first", ttl_ms=10**6)["term"],
        jobs.claim("worker", 10**6)["receipt"],
    ]
    locks.acquire(name, "second", 10**6, wait_ms=10**6)
    semaphores.acquire(name, "second", ttl_ms=10**6, wait_ms=10**6)
    group.advance(2)
    return [*tokens, locks.holder(name)["token"], semaphores.status(name)["holders"][0]["token"]]


def test_tokens_grow_across_two_restores_of_one_backup(replica_group, tmp_path):
    group = replica_group(Locks, Semaphores, Elections, Queue, size=1)
    group.replicas["a"].backup(tmp_path / "backup")
    before = grant_tokens(group, "lost")
    for name in "first", "second":
        group.restore(tmp_path / "backup", size=1)
        group.replicas["a"].save_snapshot()
        group.restart()
        after = grant_tokens(group, name)
        assert max(before) < min(after) and max(after) < 2**53
        before = after


@pytest.mark.parametrize("machine", [Feed, LabelledFeed])
def test_subscribers_resume_or_are_told_after_two_restores_under_load(
    replica_group, tmp_path, machine
):
    group = replica_group(machine, size=1)
    feed = group.proxy(machine)
    feed.post("handled")
    consumer = iter(subscribe(feed, name="billing", ttl_s=3600))
    assert next(consumer).value == "handled"
    feed.post("saved")
    saved = next(consumer).position
    group.replicas["a"].backup(tmp_path / "backup")
    lost = []
    for prefix in "old", "first", "second":
        if lost:
            group.restore(tmp_path / "backup", size=3)
            group.advance(3601)  # the claim in the backup expires
        post_together(feed, prefix)
        new = read(feed, saved, LOAD)
        assert {each.value for each in new} == {f"{prefix} {each}" for each in range(LOAD)}
        assert new[0].position > max(lost, default=0)
        for position in lost:
            with pytest.raises(EventsCompacted, match="restored"):
                read(feed, position, 1)
            with pytest.raises(Refused, match="restore has discarded"):
                move_subscription(feed, "billing", after=position)
        if lost:  # the backup has not seen it handled
            assert next(consumer).position == saved
        assert [next(consumer)[:2] for _ in range(5)] == [*map(tuple, new[:5])]
        lost += [new[0].position, new[-1].position]
    consumer.close()


def test_a_backup_of_a_restored_group_keeps_its_gap(replica_group, tmp_path):
    group = replica_group(Feed, size=1)
    feed, kept, lost = group.proxy(Feed), [0], []
    for _ in range(2):
        feed.post("kept")
        group.replicas["a"].backup(tmp_path / "backup")
        feed.post("lost")
        first, second = read(feed, kept[-1], 2)
        kept.append(first.position)
        lost.append(second.position)
        group.advance(1)
        group.restore(tmp_path / "backup", size=1)
    feed.post("new")
    assert [each.value for each in read(feed, kept[1], 2)] == ["kept", "new"]
    for position in lost:
        with pytest.raises(EventsCompacted, match="restored"):
            read(feed, position, 1)


def test_numbers_jump_when_a_member_that_was_behind_forces_a_new_cluster(tmp_path):
    members = dict(zip("abc", free_addresses(3), strict=True))

    def start(name, **options):
        replica = Replica(name, members, tmp_path / name, **options)
        return replica, replica.replicate(Feed()), replica.replicate(Locks())

    (a, feed, locks), (b, *_), (c, feed_of_c, _) = map(start, "abc")
    with a, b:
        with c:
            feed_of_c.post("kept")
        feed.post("lost")
        kept, lost = read(feed, 0, 2)
        token = locks.acquire("disk", "old", 10**6)["token"]
    members = {"c": members["c"]}
    c, feed, locks = start("c", force_new_cluster=True)
    with c:
        feed.post("new")
        assert token < locks.acquire("disk", "new", 10**6)["token"] < 2**53
        assert read(feed, kept.position, 1)[0].value == "new"
        with pytest.raises(EventsCompacted, match="restored"):
            read(feed, lost.position, 1)


def test_a_subscriber_misses_nothing_after_a_recovery_from_a_deposed_leader(tmp_path):
    members = dict(zip("abc", free_addresses(3), strict=True))

    @contextlib.contextmanager
    def running(names, **options):
        replicas = {name: Replica(name, members, tmp_path / name, **options) for name in names}
        feeds = [replica.replicate(Feed()) for replica in replicas.values()]
        with contextlib.ExitStack() as stack:
            for replica in replicas.values():
                stack.enter_context(replica)
            yield replicas, dict(zip(names, feeds, strict=True))

    async def post_without_quorum(feed):
        posts = (with_options(feed, timeout_s=0.3).post.aio("uncommitted") for _ in range(5))
        await asyncio.gather(*posts, return_exceptions=True)

    with running("abc", election_timeout_ms=2000) as (replicas, feeds):
        feeds["a"].post("kept")
        leader = replicas["a"].status().engine.leader
        feeds[leader].post("kept")
        replicas[leader].save_snapshot()
        others = [name for name in "abc" if name != leader]
        for name in others:
            replicas[name].stop()
        asyncio.run(post_without_quorum(feeds[leader]))
    with running(others) as (_, feeds):
        for _ in range(3):
            feeds[others[0]].post("lost")
        _, kept, *lost = read(feeds[others[0]], 0, 5)
    members = {leader: members[leader]}
    with running([leader], force_new_cluster=True) as (_, feeds):
        feeds[leader].post("new")
        for event in lost:
            with pytest.raises(EventsCompacted, match="recovered"):
                read(feeds[leader], event.position, 1)
        with events(feeds[leader], after=kept.position) as stream:
            moved = list(itertools.takewhile(lambda event: event.value != "new", stream))
        assert {each.value for each in moved} == {"uncommitted"}
        assert read(feeds[leader], moved[-1].position, 1)[0].value == "new"


def test_moved_events_keep_their_ids_and_their_consumers_through_two_recoveries():
    history = EventHistory()
    history.apply(Entry(1, 1, 0, encode_call("create", {"machine": "feed", "name": "billing"})))
    for index in 2, 3, 4:
        history.add("feed", index, [f"event {index}"])
    moving = {"machine": "feed", "name": "billing", "position": first_position(3, ())}
    history.apply(Entry(1, 5, 0, encode_call("move", moving)))

    def unhandled():
        found = history.read("feed", history.consumers("feed")["billing"].position, 10)
        return [(text, history.event_id("feed", position)) for position, text in found]

    for count, restore in enumerate([Restore(2, 10**12, 5), Restore(2, 2 * 10**12, 7)], 1):
        before = unhandled()
        history.time.restores += (restore,)
        history.move_behind_gap()
        assert unhandled() == before and len(before) == count
        history.add("feed", restore.moved_index + 2, ["new"], f"group {count}")
        positions = [position for position, _ in history.read("feed", 0, 10)]
        assert positions == sorted(positions) and positions[0] == first_position(2, ())
        assert not any(is_in_gap(each, history.time.restores) for each in positions)


def test_a_command_that_a_repair_adds_takes_no_position_of_the_old_group(tmp_path):
    def start(directory, **options):
        replica = Replica(free_addresses(1)[0], directory=tmp_path / directory, **options)
        return replica, replica.replicate(Feed())

    replica, feed = start("old")
    with replica:
        feed.post("kept")
        replica.backup(tmp_path / "backup")
        feed.post("lost")
        kept, lost = read(feed, 0, 2)
    with Replay(Feed(), backup=tmp_path / "backup") as replay:
        replay.apply(Feed.encode("post", text="repair"))
        replay.save(tmp_path / "repaired")
    replica, feed = start("new", restore=tmp_path / "repaired")
    with replica:
        assert read(feed, kept.position, 1)[0].value == "repair"
        with pytest.raises(EventsCompacted, match="restored"):
            read(feed, lost.position, 1)


def test_numbers_do_not_jump_before_the_activation(replica_group, tmp_path, monkeypatch):
    monkeypatch.setattr(Activation, "next_release", lambda _: (0, 12))
    group = replica_group(Locks, size=1)
    locks = group.proxy(Locks)
    locks.acquire("saved", "owner", 10**6)
    group.replicas["a"].backup(tmp_path / "backup")
    group.restore(tmp_path / "backup", size=1)
    assert locks.acquire("new", "owner", 10**6)["token"] == 2


def test_a_backup_from_before_the_activation_jumps(replica_group, tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(Activation, "next_release", lambda _: (0, 12))
        group = replica_group(Locks, size=1)
        locks = group.proxy(Locks)
        locks.acquire("saved", "owner", 10**6)
        group.replicas["a"].backup(tmp_path / "backup")
    group.restore(tmp_path / "backup", size=3)
    assert locks.acquire("new", "owner", 10**6)["token"] > 10**15


@pytest.mark.parametrize("clock_ms", [0, 1_800_000_000_000, 2**62])
def test_no_clock_takes_the_numbers_back_or_out_of_their_range(clock_ms):
    restores = [Restore(50, clock_ms), Restore(70, 0)]
    assert 7 < token_after(7, restores) < 2**53 - 10**12
    positions = [first_position(index, restores) for index in (50, 51, 70, 71, 10**12)]
    assert positions == sorted(set(positions)) and positions[-1] < 2**63 - 1
    assert not any(is_in_gap(each, restores) for each in positions)
