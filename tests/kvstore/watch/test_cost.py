"""The cost of a put with many watchers of other keys, in executed lines of Python."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from consensus.types import Entry
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Command
from kvstore.watch import WatchHub, WatchStream
from kvstore.watch.watcher import Watcher
from tests.counting import lines_of
from tests.kvstore.watch.fakes import header
from tests.kvstore.watch.real_store import RealStore

pytestmark = pytest.mark.slow

WATCHERS = 10_000


@pytest.fixture
def real(tmp_path: Path) -> Iterator[RealStore]:
    store = RealStore(tmp_path / "store")
    yield store
    store.close()


def ranges(kind: str) -> Iterator[tuple[bytes, bytes]]:
    for number in range(WATCHERS):
        key = b"other/%05d" % number
        yield {
            "keys": (key, b""),
            "disjoint ranges": (key, key + b"\xff"),
            "nested ranges": (key, b"other0"),
            "from a key on": (key, b"\0"),
        }[kind]


@pytest.mark.parametrize("kind", ["keys", "disjoint ranges", "nested ranges", "from a key on"])
async def test_watchers_of_other_keys_hardly_slow_a_put(real: RealStore, kind: str) -> None:
    hub = real.sink = WatchHub(real, header)
    stream = WatchStream(hub)

    def lines_of_put(index: int) -> int:
        command = Command(put=pb.PutRequest(key=b"bench", value=b"x"))
        return lines_of(real.machine.apply, Entry(1, index, 0, command.SerializeToString()))

    costs = []
    for number, (key, range_end) in enumerate(ranges(kind), 1):
        request = pb.WatchCreateRequest(key=key, range_end=range_end)
        hub.add_synced(Watcher.of(stream, number, request, real.current_revision))
        if number in (1, WATCHERS):
            costs.append(min(lines_of_put(number + each) for each in range(3)))
    one, many = costs
    assert 0 < many < 2 * one  # The tree of ranges adds a few lines for each level.
    stream.close()
