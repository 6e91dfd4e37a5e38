"""Random histories of the real store, compared with a list of all events.

In addition to ``test_properties``, records are compacted while slices of them are cached, the store
is replaced by a snapshot of a newer one, large responses are split, and many watchers become
unsynced together.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import attrs
import pytest

from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb import mvccpb_pb2
from kvstore.pb.command_pb2 import Command
from kvstore.watch import WatchHub, history, stream, watcher
from tests.kvstore.watch.fakes import Client, header, in_range
from tests.kvstore.watch.real_store import RealStore
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

KEYS = [b"a", b"b", b"ba", b"c", b"d" * 490]
RANGES = [(b"a", b""), (b"a", b"c"), (b"a", b"\0"), (b"b", b"\0"), (b"d" * 490, b"")]
FILTERS: list[Any] = [[], [], [0], [1]]
STEPS = 50
SENTINEL = 999


@attrs.define
class Log:
    """Records all events, and passes them to a hub if there is one."""

    hub: WatchHub | None = None
    events: list[mvccpb_pb2.Event] = attrs.field(factory=list)
    newest: dict[bytes, mvccpb_pb2.KeyValue] = attrs.field(factory=dict)
    previous: dict[tuple[bytes, int], mvccpb_pb2.KeyValue | None] = attrs.field(factory=dict)

    def has_watchers(self) -> bool:
        return True

    def notify(self, revision: int, events: Sequence[mvccpb_pb2.Event]) -> None:
        for event in events:
            self.events.append(mvccpb_pb2.Event())
            self.events[-1].CopyFrom(event)
            kv = self.events[-1].kv
            self.previous[kv.key, revision] = self.newest.get(kv.key)
            self.newest[kv.key] = kv
        if self.hub is not None:
            self.hub.notify(revision, events)

    def restored(self) -> None:
        if self.hub is not None:
            self.hub.restored()

    def compacted(self, revision: int) -> None:
        if self.hub is not None:
            self.hub.compacted(revision)

    def before(self, event: mvccpb_pb2.Event) -> mvccpb_pb2.KeyValue | None:
        """Return the previous value of an event's key."""
        kv = self.previous[event.kv.key, event.kv.mod_revision]
        return kv if kv is not None and kv.version else None


class World:
    """One store, its hub, and three clients that read at different speeds."""

    def __init__(self, directory: Path, seed: int) -> None:
        self.random = random.Random(seed)
        self.directory = directory
        self.store = RealStore(directory / "store")
        self.hub = WatchHub(self.store, header)
        self.hub.fragment_bytes = self.random.choice([150, 400])
        self.log = Log(self.hub)
        self.store.sink = self.log
        self.clients = [Client(self.hub, responses_max=n, bytes_max=1000) for n in (2, 8, 100)]
        self.requests: list[dict[int, pb.WatchCreateRequest]] = [{} for _ in self.clients]
        self.canceled: set[tuple[int, int]] = set()

    async def step(self) -> None:
        action = self.random.choices(
            [
                self.write,
                self.create,
                self.cancel,
                self.pause,
                self.compact,
                self.replace,
                self.run,
            ],
            [30, 25, 10, 8, 6, 4, 17],
        )[0]
        await action()

    async def write(self) -> None:
        for _ in range(self.random.choice([1, 3, 25])):
            write_some(self.store, self.random)

    async def create(self) -> None:
        """Create several watches with the same start on every client, so that they share slices."""
        start = max(1, self.store.current_revision + self.random.randrange(-60, 6))
        wanted = [
            pb.WatchCreateRequest(
                key=key,
                range_end=range_end,
                start_revision=start,
                filters=self.random.choice(FILTERS),
                fragment=self.random.random() < 0.3,
                prev_kv=self.random.random() < 0.3,
            )
            for key, range_end in self.random.choices(RANGES, k=4)
        ]
        for client, requests in zip(self.clients, self.requests, strict=True):
            if client.stream._replies > stream.REPLIES_BUFFERED_MAX - 10:
                continue  # the request would wait for the client
            for request in wanted:
                watch_id = len(requests) + 1
                requests[watch_id] = pb.WatchCreateRequest(watch_id=watch_id)
                requests[watch_id].MergeFrom(request)
                await client.stream.handle(pb.WatchRequest(create_request=requests[watch_id]))

    async def cancel(self) -> None:
        number = self.random.randrange(len(self.clients))
        client = self.clients[number]
        if self.requests[number] and client.stream._replies < stream.REPLIES_BUFFERED_MAX - 10:
            watch_id = self.random.choice(list(self.requests[number]))
            self.canceled.add((number, watch_id))
            await client.cancel(watch_id)

    async def pause(self) -> None:
        flows = self.random.choice(self.clients).flows
        if flows.is_set():
            flows.clear()
        else:
            flows.set()

    async def compact(self) -> None:
        revision = self.store.current_revision - self.random.randrange(50)
        if revision > self.store.compact_revision:
            self.store.apply(Command(compaction=pb.CompactionRequest(revision=revision)))
        self.store.machine.tick()

    async def replace(self) -> None:
        """Restore a snapshot of another member with newer revisions."""
        self.directory /= "o"
        other = RealStore(self.directory)
        move(self.store, other)
        other.sink = attrs.evolve(self.log, hub=None)
        for _ in range(self.random.randrange(30)):
            write_some(other, self.random)
        if other.current_revision - 10 > other.compact_revision and self.random.random() < 0.3:
            other.compact(other.current_revision - 10)
        if self.random.random() < 0.3:
            self.store.machine.discard()
        move(other, self.store)
        other.close()

    async def run(self) -> None:
        for _ in range(self.random.randrange(1, 30)):
            await asyncio.sleep(0)

    def check(self, number: int) -> None:
        """Check all responses of one client."""
        expected: dict[int, list[mvccpb_pb2.Event]] = {}
        over = set()
        for response in self.clients[number].taken:
            watch_id = response.watch_id
            if watch_id == SENTINEL:
                continue
            request = self.requests[number][watch_id]
            if response.created:
                expected[watch_id] = [
                    event
                    for event in self.log.events
                    if event.kv.mod_revision >= request.start_revision
                    and in_range(event.kv.key, request.key, request.range_end)
                    and int(event.type) not in set(map(int, request.filters))
                ]
            elif response.canceled:
                assert response.compact_revision or (number, watch_id) in self.canceled
                over.add(watch_id)
            else:
                assert watch_id not in over, "events after the end"
                assert request.fragment or not response.fragment
                self.check_events(request, response, expected[watch_id])
        assert expected.keys() == self.requests[number].keys()
        for watch_id, rest in expected.items():
            assert watch_id in over or not rest, "events are missing"

    def check_events(
        self,
        request: pb.WatchCreateRequest,
        response: pb.WatchResponse,
        expected: list[mvccpb_pb2.Event],
    ) -> None:
        """Check one response, and remove its events from the expected ones."""
        assert response.events
        for event in response.events:
            right = expected.pop(0)
            assert (event.type, event.kv) == (right.type, right.kv)
            if event.HasField("prev_kv"):
                assert request.prev_kv and event.prev_kv == self.log.before(event)
        if expected and not response.fragment:
            assert expected[0].kv.mod_revision > response.header.revision


def write_some(store: RealStore, choices: random.Random) -> None:
    """Write one revision with puts and deletions."""
    now = store.current_revision
    store.txn(
        *(
            (key, None)
            if choices.random() < 0.3 and store.get_at(key, now)
            else (key, b"%d" % now + b"x" * choices.choice([0, 50, 200]))
            for key in choices.sample(KEYS, choices.choice([1, 1, 2, 4]))
        )
    )


def move(source: RealStore, target: RealStore) -> None:
    """Copy the state of ``source`` to ``target``."""
    snapshot = source.machine.snapshot()
    data = b"".join(snapshot.chunks())
    snapshot.release()
    target._index = source._index
    target.machine.restore(data)


async def take_all(client: Client) -> None:
    """Wait until a client has received everything."""
    await wait_until(
        lambda: not client.stream._unsynced and not client.stream._buffer, 30, "the end"
    )
    await client.create(b"sentinel", watch_id=SENTINEL)
    await wait_until(lambda: any(r.watch_id == SENTINEL for r in client.taken), 30, "the sentinel")


@pytest.mark.parametrize("seed", range(3))
async def test_watchers_get_all_events_of_the_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    # Small limits, so that a short history reaches all of them.
    monkeypatch.setattr(history, "RESPONSE_BYTES", 300)
    monkeypatch.setattr(stream, "RESPONSE_BYTES", 300)
    monkeypatch.setattr(history, "CACHED_BYTES_MAX", 2000)
    monkeypatch.setattr(watcher, "CATCH_UP_REVISIONS_FIRST", 4)
    monkeypatch.setattr(stream, "SEND_BYTES", 200)
    world = World(tmp_path, seed)
    for _ in range(STEPS):
        await world.step()
    for number, client in enumerate(world.clients):
        client.flows.set()
        await take_all(client)
        world.check(number)
        client.stream.close()
        await client.task
    assert world.hub.stats.watchers == 0
    cache = world.hub.history
    assert cache._bytes == sum(found.size for found in cache._slices.values())
    world.store.close()
