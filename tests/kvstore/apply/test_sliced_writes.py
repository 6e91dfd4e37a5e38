"""Commands that delete many keys pause, and are still atomic for readers, watches and restarts."""

from __future__ import annotations

from collections.abc import Generator
from pathlib import Path
from typing import Any

import pytest

from consensus.types import Entry
from kvstore.apply import applier, commands
from kvstore.mvcc import blocks, reader, store
from kvstore.mvcc.reader import run_to_end
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Command, LeaseExpire
from kvstore.watch import WatchHub
from tests.kvstore.apply.driver import Driver, LeaseRecorder, WatchRecorder
from tests.kvstore.watch.fakes import Client, header

ALL = (b"\0", b"\0")
KEYS = 60
DELETE = pb.DeleteRangeRequest(key=b"k05", range_end=b"k55", prev_kv=True)
EVERYTHING = pb.RequestOp(request_range=pb.RangeRequest(key=b"\0", range_end=b"\0", limit=20))
COMMANDS = {
    "delete": Command(delete_range=DELETE),
    "revoke": Command(lease_revoke=pb.LeaseRevokeRequest(ID=1)),
    "expire": Command(lease_expire=LeaseExpire(ids=[2, 9, 1, 2], term=1)),
    "txn": Command(
        txn=pb.TxnRequest(
            success=[
                pb.RequestOp(request_put=pb.PutRequest(key=b"k00", lease=2)),
                pb.RequestOp(
                    request_txn=pb.TxnRequest(success=[pb.RequestOp(request_delete_range=DELETE)])
                ),
                pb.RequestOp(request_put=pb.PutRequest(key=b"k99")),
                EVERYTHING,
            ]
        )
    ),
}
FIRST = Command(put=pb.PutRequest(key=b"first"))


def fill(driver: Driver) -> None:
    for lease in (1, 2):
        driver.call(pb.LeaseGrantRequest(ID=lease, TTL=100))
    for number in range(KEYS):
        driver.put(b"k%02d" % number + b"long" * 150 * (number == 30), lease=number % 3)
    driver.compact(10)


class Scenario:
    """A store on which a command is sliced, and what a twin has shown without slices."""

    def __init__(self, driver: Driver, twin: Driver, command: Command) -> None:
        self.driver, self.machine, self.command = driver, driver.machine, command
        fill(driver)
        fill(twin)
        twin.apply(FIRST)
        self.before = observe(twin)
        self.recorder = twin.machine.store.watch_sink = WatchRecorder()
        self.result = twin.apply(command)
        self.after = observe(twin)

    def start(self) -> Generator[None, None, list[Any]]:
        """Apply a put and the first half of the command, in one batch."""
        batch = enumerate((FIRST, self.command), self.driver.index + 1)
        self.driver.index += 2
        steps = self.machine.apply_steps(
            [Entry(1, index, 0, each.SerializeToString()) for index, each in batch]
        )
        store = self.machine.store
        while not store.writing_in_slices or store.uncommitted < 10:
            next(steps)
        return steps


def observe(driver: Driver) -> list[Any]:
    machine = driver.machine
    machine.tick()
    run_to_end(machine.scrub_steps())
    return [
        driver.range(*ALL),
        driver.range(b"k07"),
        driver.call(pb.TxnRequest(success=[EVERYTHING])),
        machine.store.key_count,
        machine.store.history(10, *ALL, 1000, machine.store.current_revision),
        machine.position(),
        machine.state_hash(),
    ]


@pytest.fixture(params=COMMANDS)
def scenario(
    request: pytest.FixtureRequest, driver: Driver, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Scenario:
    monkeypatch.setattr(blocks, "BLOCK_HEADS", 4)
    twin = Driver(tmp_path / "twin")
    scenario = Scenario(driver, twin, COMMANDS[request.param])
    twin.machine.close()
    monkeypatch.setattr(commands, "SLICED_WRITE_KEYS", 10)
    monkeypatch.setattr(applier, "SLICED_WRITE_KEYS", 10)
    monkeypatch.setattr(applier, "REVOKE_BATCH_KEYS", 5)
    monkeypatch.setattr(reader, "BATCH_HEADS_MAX", 12)
    monkeypatch.setattr(store, "WRITE_SLICE_S", 0)
    return scenario


def test_readers_see_the_state_before_the_command_until_it_is_complete(scenario: Scenario) -> None:
    listener = scenario.machine.lessor.listener = LeaseRecorder()
    steps = scenario.start()
    with pytest.raises(StopIteration) as done:
        while True:
            assert observe(scenario.driver) == scenario.before
            assert listener.calls == []
            next(steps)
    assert done.value.value[1] == scenario.result
    assert observe(scenario.driver) == scenario.after
    assert bool(listener.calls) == scenario.command.WhichOneof("request").startswith("lease")


def test_an_abandoned_command_leaves_nothing_and_can_be_repeated(scenario: Scenario) -> None:
    driver = scenario.driver
    scenario.start().close()
    driver.reopen()
    assert observe(driver) == scenario.before
    driver.index -= 1
    assert driver.apply(scenario.command) == scenario.result
    assert observe(driver) == scenario.after


def test_defragmentation_waits_for_the_command_and_includes_it(scenario: Scenario) -> None:
    steps, defragmenting = scenario.start(), scenario.machine.defragment_steps()
    for _ in range(200):
        next(defragmenting)
    run_to_end(steps)
    run_to_end(defragmenting)
    assert observe(scenario.driver) == scenario.after


async def test_watchers_get_whole_revisions_whenever_they_were_created(scenario: Scenario) -> None:
    hub = scenario.machine.store.watch_sink = WatchHub(scenario.machine.store, header)
    expected = [event for _, events in scenario.recorder.events for event in events]
    async with Client(hub) as early, Client(hub) as late, Client(hub) as canceled:
        for client in (early, canceled):
            await client.create(b"k", b"l", prev_kv=True)
            await client.take(1)
        steps = scenario.start()
        await early.quiet()
        await late.create(b"k", b"l", prev_kv=True)
        await canceled.cancel(0)
        await late.take(1), await canceled.take(1)
        run_to_end(steps)
        revisions = await early.take(len(scenario.recorder.events))
        events = [event for response in revisions for event in response.events]
        assert list((await late.take(1))[0].events) == events
        assert [(e.type, e.kv) for e in events] == [(e.type, e.kv) for e in expected]
        assert all(event.prev_kv.value == b"v" for event in events if event.type == event.DELETE)
        for client in (early, late, canceled):
            await client.quiet()
