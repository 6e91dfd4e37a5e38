"""Each fault type has an effect that the members observe, and is undone at its end.

The members are ``pinger.py`` processes with links through toxid and, if FUSE is available, lossy
disks. All tests share one cluster and leave it healthy. Membership changes are tested on kvstore,
because pingers do not support them.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

from chaos.cluster.cluster import Cluster, ClusterOptions
from chaos.cluster.lossydisk import unavailable_reason
from chaos.cluster.membership import check_removed_members, listed_members
from chaos.cluster.targets.base import Feature
from chaos.cluster.targets.kvstore import KvstoreTarget
from chaos.history.format import LISTED, REMOVED
from chaos.history.recorder import Recorder
from chaos.nemesis.faults import FAULT_TYPES
from consensus.runtime.failpoints import EXIT_CODE
from consensus.storage.durable import sync_directory
from tests.chaos.nemesis.pinger import EXIT_DAMAGED, EXIT_IO_ERROR
from tests.chaos.nemesis.pinging import (
    PATIENCE_S,
    PingTarget,
    make_injector,
    status_of,
    total_count,
    wait_for_evidence,
    wait_until_healthy,
)
from tests.interop import unavailable
from tests.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("chaos-faults")]

ALL = ["n1", "n2", "n3"]


@pytest.fixture(scope="module")
def pingers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    wants = frozenset({Feature.CLOCK})
    if not unavailable_reason():
        wants |= {Feature.LOSSY_DISK}
    directory = tmp_path_factory.mktemp("pingers")
    cluster = Cluster(PingTarget(), directory, ClusterOptions(seed=5), wants)
    asyncio.run(cluster.start())
    yield cluster
    asyncio.run(cluster.stop())


@pytest.fixture
async def cluster(pingers: Cluster) -> AsyncIterator[Cluster]:
    await wait_until_healthy(pingers)
    yield pingers
    await pingers.recover()  # so that a test that failed leaves it whole too


@pytest.fixture
def disks(cluster: Cluster) -> Cluster:
    if not cluster.disks:
        unavailable(unavailable_reason())
    return cluster


async def serving(cluster: Cluster, members: list[str]) -> None:
    """Wait until these members serve."""

    async def serve() -> bool:
        return all([await cluster.serves(member) for member in members])

    await wait_until(serve, PATIENCE_S, f"{members} serve")


async def wait_for_message(cluster: Cluster, member: str, to: str) -> None:
    """Wait until a member receives messages from another one."""
    await wait_until(
        lambda: _not(is_silent(cluster, member, to)), PATIENCE_S, f"{member} received {to}"
    )


async def is_silent(cluster: Cluster, member: str, to: str) -> bool:
    """Whether a member has not received messages from another one for a while."""
    answer = await status_of(cluster, member)
    return bool(answer) and answer["received"][to]["age_s"] > 0.5


# -- links ------------------------------------------------------------------------------------


async def test_isolated_member_does_not_serve(cluster: Cluster) -> None:
    for mode in ("close", "stall"):
        fault = make_injector(cluster, ["n2"], "net.partition", mode=mode)
        await fault.start()
        assert await wait_for_evidence(fault) == "n2 did not serve a linearizable read"
        await serving(cluster, ["n1", "n3"])
        await fault.stop()
        await wait_until_healthy(cluster)


@pytest.mark.parametrize("direction", ["in", "out"])
async def test_one_way(cluster: Cluster, direction: str) -> None:
    fault = make_injector(cluster, ["n2"], "net.partition", direction=direction)
    await fault.start()
    assert "data was held back" in await wait_for_evidence(fault)
    cut, whole = (("n2", "n1"), ("n1", "n2")) if direction == "in" else (("n1", "n2"), ("n2", "n1"))
    await wait_until(lambda: is_silent(cluster, *cut), PATIENCE_S)
    await wait_for_message(cluster, *whole)
    await fault.stop()
    await wait_until_healthy(cluster)


async def test_partial_partition(cluster: Cluster) -> None:
    fault = make_injector(cluster, ["n2"], "net.partition", shape="partial")
    await fault.start()
    assert "are refused" in await wait_for_evidence(fault)

    async def cut() -> list[str]:
        return [other for other in ("n1", "n3") if await is_silent(cluster, "n2", other)]

    await wait_until(lambda: _is(cut(), 1), PATIENCE_S)
    await wait_for_message(cluster, "n1", "n3")
    await serving(cluster, ALL)
    await fault.stop()
    await wait_until_healthy(cluster)


async def _is(found: Any, count: int) -> bool:
    return len(await found) == count


async def test_bridge(cluster: Cluster) -> None:
    fault = make_injector(cluster, ALL, "net.partition", shape="bridge")
    await fault.start()
    assert "are refused" in await wait_for_evidence(fault)

    async def cut() -> list[tuple[str, str]]:
        pairs = [(one, other) for one in ALL for other in ALL if one != other]
        return [pair for pair in pairs if await is_silent(cluster, *pair)]

    await wait_until(lambda: _is(cut(), 2), PATIENCE_S)
    await serving(cluster, ALL)
    await fault.stop()
    await wait_until_healthy(cluster)


async def test_majorities_ring(cluster: Cluster) -> None:
    fault = make_injector(cluster, ALL, "net.partition", shape="majorities-ring")
    await fault.start()
    assert "data was held back" in await wait_for_evidence(fault)

    async def heard(member: str) -> list[str]:
        return [o for o in ALL if o != member and not await is_silent(cluster, member, o)]

    for member in ALL:
        await wait_until(lambda member=member: _is(heard(member), 1), PATIENCE_S)  # type: ignore[misc]
    await fault.stop()
    await wait_until_healthy(cluster)


async def test_clients_only(cluster: Cluster) -> None:
    fault = make_injector(cluster, ["n3"], "net.partition", shape="clients")
    await fault.start()
    assert "client-to-n3 are refused" in await wait_for_evidence(fault)
    await serving(cluster, ALL)
    await fault.stop()
    host, _, port = cluster.client_addresses["n3"].rpartition(":")
    _, writer = await asyncio.open_connection(host, int(port))
    writer.close()


async def test_stalled_data_arrives_at_the_end(cluster: Cluster) -> None:
    before = await total_count(cluster, "connections")
    fault = make_injector(cluster, ["n1"], "net.stall")
    await fault.start()
    assert "data was held back" in await wait_for_evidence(fault)
    await wait_until(lambda: is_silent(cluster, "n1", "n2"), PATIENCE_S)
    gaps = await total_count(cluster, "gaps")
    await fault.stop()
    await wait_until_healthy(cluster)
    assert await total_count(cluster, "gaps") == gaps, "what was held came whole"
    assert await total_count(cluster, "connections") == before


async def test_flapping_links(cluster: Cluster) -> None:
    before = await total_count(cluster, "connections")
    fault = make_injector(cluster, ["n1"], "net.flap", every_s=0.1)
    await fault.start()
    assert "the links closed" in await wait_for_evidence(fault)
    await wait_until(lambda: _grown(cluster, "connections", before + 3), PATIENCE_S)
    await fault.stop()
    await wait_until_healthy(cluster)


async def _grown(cluster: Cluster, count: str, beyond: int) -> bool:
    return await total_count(cluster, count) > beyond


EFFECTS = {
    "net.limit": ({"bytes": 5_000}, "connections"),
    "net.reset": ({"after_ms": 50}, "connections"),
    "net.swallow": ({}, "connections"),
    "net.drop": ({"rate": 0.3}, "gaps"),
    "net.duplicate": ({"rate": 0.3, "late": 3}, "repeats"),
    "net.reorder": ({"rate": 0.3, "late": 3}, "late"),
    "net.corrupt": ({"rate": 0.2}, "damaged"),
}


@pytest.mark.parametrize("kind", sorted(EFFECTS))
async def test_toxics_that_members_count(cluster: Cluster, kind: str) -> None:
    options, count = EFFECTS[kind]
    before = await total_count(cluster, count)
    fault = make_injector(cluster, ALL, kind, **options)
    await fault.start()
    assert f"{kind} affected data" in await wait_for_evidence(fault)
    if kind not in ("net.swallow", "net.reset"):  # those are seen when they end
        await wait_until(lambda: _grown(cluster, count, before), PATIENCE_S)
    await fault.stop()
    await wait_until(lambda: _grown(cluster, count, before), PATIENCE_S)
    await wait_until_healthy(cluster)


SLOW = {
    "net.latency": {"delay_ms": 800, "jitter_ms": 100},
    "net.bandwidth": {"rate_kb": 10},
    "net.slicer": {"size": 100, "delay_us": 50_000},
    "net.loss": {"rate": 0.9, "resend_ms": 300},
}


@pytest.mark.parametrize("kind", sorted(SLOW))
async def test_toxics_that_delay(cluster: Cluster, kind: str) -> None:
    fault = make_injector(cluster, ALL, kind, **SLOW[kind])
    await fault.start()
    if kind != "net.latency":  # a pinger's answer does not wait for the others
        assert f"{kind} affected data" in await wait_for_evidence(fault)

    async def slow() -> bool:
        answer = await status_of(cluster, "n1")
        return bool(answer) and answer["received"]["n2"]["delay_s"] > 0.25

    await wait_until(slow, PATIENCE_S)
    await fault.stop()
    await wait_until_healthy(cluster)


# -- processes --------------------------------------------------------------------------------


async def pids(cluster: Cluster) -> dict[str, int]:
    return {member: (await status_of(cluster, member)).get("pid", 0) for member in ALL}


async def test_kill_and_start(cluster: Cluster) -> None:
    before = await pids(cluster)
    fault = make_injector(cluster, ["n1"], "proc.kill")
    await fault.start()
    assert await wait_for_evidence(fault) == "n1 did not serve a linearizable read, exit code -9"
    await serving(cluster, ["n2", "n3"])
    await fault.stop()
    await wait_until_healthy(cluster)
    after = await pids(cluster)
    assert {member for member in ALL if before[member] != after[member]} == {"n1"}


async def test_killed_majority_stops_the_cluster(cluster: Cluster) -> None:
    fault = make_injector(cluster, ["n1", "n3"], "proc.kill")
    await fault.start()
    await wait_for_evidence(fault)
    await wait_until(lambda: _not(cluster.serves("n2")), PATIENCE_S)
    await fault.stop()
    await wait_until_healthy(cluster)


async def _not(answer: Any) -> bool:
    return not await answer


async def test_pause(cluster: Cluster) -> None:
    before = await pids(cluster)
    fault = make_injector(cluster, ["n2"], "proc.pause")
    await fault.start()
    assert await wait_for_evidence(fault) == "n2 did not serve a linearizable read"
    assert cluster.processes["n2"].state() == "T"
    await fault.stop()
    await wait_until_healthy(cluster)
    assert await pids(cluster) == before


async def test_starve(cluster: Cluster) -> None:
    fault = make_injector(cluster, ["n2"], "proc.starve", run_ms=10, stop_ms=40)
    await fault.start()
    assert "was paused and resumed" in await wait_for_evidence(fault)
    await fault.stop()
    assert not cluster.processes["n2"].paused
    await wait_until_healthy(cluster)


async def test_restart_loop(cluster: Cluster) -> None:
    starts = cluster.processes["n3"].starts
    fault = make_injector(cluster, ["n3"], "proc.restart_loop", every_s=0.1)
    await fault.start()
    assert "n3 was killed" in await wait_for_evidence(fault)
    await fault.stop()
    await wait_until_healthy(cluster)
    assert cluster.processes["n3"].starts >= starts + 2


async def test_rolling_restart(cluster: Cluster) -> None:
    before = await pids(cluster)
    fault = make_injector(cluster, ALL, "proc.rolling_restart", graceful=True)
    await fault.start()
    assert "ended and started again" in await wait_for_evidence(fault)
    await fault.stop()
    await wait_until_healthy(cluster)
    after = await pids(cluster)
    assert all(before[member] != after[member] for member in ALL)


@pytest.mark.parametrize(
    ("point", "action", "code"),
    [
        ("send.before", "crash", EXIT_CODE),
        ("wal.before_sync", "error", EXIT_IO_ERROR),
        ("send.before", "delay", None),
    ],
)
async def test_failpoints(cluster: Cluster, point: str, action: str, code: int | None) -> None:
    options = {"point": point, "action": action, "nth": 3, "delay_ms": 50}
    fault = make_injector(cluster, ["n2"], "proc.failpoint", **options)
    await fault.start()
    assert f"n2: failpoint {point}: {action}" in await wait_for_evidence(fault)
    process = cluster.processes["n2"]
    if code is not None:
        await wait_until(lambda: process.exit_code == code, PATIENCE_S)
    await fault.stop()
    await wait_until_healthy(cluster)


async def test_overlapping_faults_of_one_member(cluster: Cluster) -> None:
    """A member that was killed and isolated twice recovers when the last fault has ended."""
    kills = [make_injector(cluster, ["n1"], "proc.kill") for _ in range(2)]
    cuts = [make_injector(cluster, ["n1"], "net.partition") for _ in range(2)]
    for fault in (*kills, *cuts):
        await fault.start()
    await kills[0].stop()
    assert not cluster.processes["n1"].running
    await kills[1].stop()
    assert cluster.processes["n1"].running
    await cuts[0].stop()
    assert await wait_for_evidence(cuts[1]) == "n1 did not serve a linearizable read"
    await cuts[1].stop()
    await wait_until_healthy(cluster)


# -- clocks -----------------------------------------------------------------------------------


async def off_by_ms(cluster: Cluster, member: str) -> int:
    here, there = [(await status_of(cluster, name))["clock_ms"] for name in ("n3", member)]
    return int(there - here)


async def test_clock_skew(cluster: Cluster) -> None:
    fault = make_injector(cluster, ["n1"], "clock.skew", by_ms=-3_600_000)
    await off_by_ms(cluster, "n1")
    await fault.start()
    assert abs(await off_by_ms(cluster, "n1") + 3_600_000) < 600_000
    assert "wrong by -3600 s" in await wait_for_evidence(fault)
    await fault.stop()
    assert abs(await off_by_ms(cluster, "n1")) < 600_000


async def test_clock_restart(cluster: Cluster) -> None:
    fault = make_injector(cluster, ["n1"], "clock.restart", by_ms=3_600_000)
    starts = cluster.processes["n1"].starts
    await fault.start()
    assert cluster.processes["n1"].starts == starts + 1
    await wait_until(lambda: cluster.serves("n1"), PATIENCE_S)
    assert abs(await off_by_ms(cluster, "n1") - 3_600_000) < 600_000
    await fault.stop()
    assert abs(await off_by_ms(cluster, "n1")) < 600_000


async def test_clock_strobe(cluster: Cluster) -> None:
    fault = make_injector(cluster, ["n1"], "clock.strobe", by_ms=3_600_000, every_ms=20)
    await fault.start()
    found: set[bool] = set()

    async def both() -> bool:
        found.add(await off_by_ms(cluster, "n1") > 1_800_000)
        return len(found) == 2

    await wait_until(both, PATIENCE_S)
    assert "wrong by 3600 s" in await wait_for_evidence(fault)
    await fault.stop()
    assert abs(await off_by_ms(cluster, "n1")) < 600_000


# -- disks ------------------------------------------------------------------------------------


@pytest.mark.parametrize("leaves", ["all", "torn", "some"])
async def test_power_loss_drops_unsynced_writes(disks: Cluster, leaves: str) -> None:
    cluster = disks
    before = (await status_of(cluster, "n2"))["count"]
    await wait_until(lambda: _written(cluster, "n2", before["unsynced"] + 5), PATIENCE_S)
    fault = make_injector(cluster, ["n2"], "disk.power_loss", leaves=leaves)
    await fault.start()
    assert "unsynced changes lost: n2" in await wait_for_evidence(fault)
    await fault.stop()
    if leaves == "some":  # holes: the pinger finds them, and that is the effect
        process = cluster.processes["n2"]
        await wait_until(lambda: _back_or(cluster, process.exit_code == EXIT_DAMAGED), PATIENCE_S)
        (cluster.data_directory("n2") / "unsynced").unlink()
        sync_directory(cluster.data_directory("n2"))  # or the next power loss restores the holes
        await cluster.restart(["n2"])
    await wait_until_healthy(cluster)
    found = (await status_of(cluster, "n2"))["found"]
    assert found["synced"] >= before["synced"], "synced records are there"
    if leaves == "all":
        assert found["unsynced"] == 0


async def _written(cluster: Cluster, member: str, count: int) -> bool:
    return bool((await status_of(cluster, member))["count"]["unsynced"] > count)


async def _back_or(cluster: Cluster, ended: bool) -> bool:
    return ended or await cluster.serves("n2")


async def test_sync_error(disks: Cluster) -> None:
    fault = make_injector(disks, ["n2"], "disk.sync_error")
    await fault.start()
    assert "the disk of n2: 1 sync errors" in await wait_for_evidence(fault)
    await wait_until(lambda: disks.processes["n2"].exit_code == EXIT_IO_ERROR, PATIENCE_S)
    await fault.stop()
    await wait_until_healthy(disks)


async def test_read_error(disks: Cluster) -> None:
    fault = make_injector(disks, ["n2"], "disk.read_error", count=50)
    await fault.start()
    assert "read errors" in await wait_for_evidence(fault)
    await wait_until(lambda: not disks.processes["n2"].running, PATIENCE_S)
    await fault.stop()
    await wait_until_healthy(disks)


async def test_full_disk(disks: Cluster) -> None:
    fault = make_injector(disks, ["n2"], "disk.full")
    await fault.start()
    assert "refused for space" in await wait_for_evidence(fault)
    await wait_until(lambda: disks.processes["n2"].exit_code == EXIT_IO_ERROR, PATIENCE_S)
    await fault.stop()
    await wait_until_healthy(disks)


async def test_power_loss_during_a_stalled_sync(disks: Cluster) -> None:
    stall = make_injector(disks, ["n2"], "disk.stall")
    await stall.start()
    assert "stalled syncs" in await wait_for_evidence(stall)
    power_loss = make_injector(disks, ["n2"], "disk.power_loss", leaves="all")
    await power_loss.start()
    assert "unsynced changes lost: n2" in await wait_for_evidence(power_loss)
    await stall.stop()
    await power_loss.stop()
    await wait_until_healthy(disks)


@pytest.mark.parametrize("kind", ["disk.stall", "disk.slow"])
async def test_slow_syncs(disks: Cluster, kind: str) -> None:
    options = {} if kind == "disk.stall" else {"delay_ms": 700}
    before = await pids(disks)
    fault = make_injector(disks, ["n2"], kind, **options)
    await fault.start()
    assert (
        f"1 {kind.removeprefix('disk.').replace('stall', 'stalled')} syncs"
        in await wait_for_evidence(fault)
    )
    await wait_until(lambda: is_silent(disks, "n1", "n2"), PATIENCE_S)
    await asyncio.to_thread(disks.disks["n2"].heal)
    await disks.pause(["n2"])  # a restart would hide a member that does not recover
    await fault.stop()
    await disks.resume(["n2"])
    await wait_until_healthy(disks)
    assert await pids(disks) == before


async def test_flipped_bits_are_restored_if_the_member_stopped(cluster: Cluster) -> None:
    await wait_until(lambda: _written(cluster, "n2", 5), PATIENCE_S)
    before = (await status_of(cluster, "n2"))["count"]["synced"]
    fault = make_injector(cluster, ["n2"], "disk.bit_flip", bits=3)
    await fault.start()
    evidence = await wait_for_evidence(fault)
    assert "3 bits of n2's wal/synced were flipped" in evidence
    assert f"it ended with exit code {EXIT_DAMAGED}: record" in evidence
    await fault.stop()
    await wait_until_healthy(cluster)
    assert (await status_of(cluster, "n2"))["found"]["synced"] >= before


async def test_truncated_file(cluster: Cluster) -> None:
    await wait_until(lambda: _written(cluster, "n2", 20), PATIENCE_S)
    fault = make_injector(cluster, ["n2"], "disk.truncate", bytes=48)
    await fault.start()
    evidence = await wait_for_evidence(fault)
    assert "n2's wal/synced was truncated from" in evidence
    assert evidence.endswith("it serves"), "a pinger cannot know what it had"
    kept = int(evidence.rpartition(" to ")[2].split()[0])
    assert (await status_of(cluster, "n2"))["found"]["synced"] == kept // 12
    await fault.stop()
    await wait_until_healthy(cluster)


async def test_wiped_disk_is_restored(cluster: Cluster) -> None:
    before = (await status_of(cluster, "n2"))["count"]["synced"]
    fault = make_injector(cluster, ["n2"], "disk.wipe")
    await fault.start()
    assert "its data is missing" in await wait_for_evidence(fault)
    assert list(cluster.data_directory("n2").iterdir()) == []
    await fault.stop()
    await wait_until_healthy(cluster)
    assert (await status_of(cluster, "n2"))["found"]["synced"] >= before


# -- members ----------------------------------------------------------------------------------


async def known(cluster: Cluster) -> list[set[str]]:
    """Return the names in each member's member list."""
    names = {url: name for name, url in cluster.peer_urls.items()}
    return [
        {names[url] for url in await listed_members(cluster, member)} for member in cluster.members
    ]


async def all_know(cluster: Cluster, *names: str) -> None:
    """Wait until exactly these members serve, and list each other."""
    assert set(cluster.members) == set(names)
    await serving(cluster, [*names])

    async def agree() -> bool:
        return await known(cluster) == [set(names)] * len(names)

    await wait_until(agree, PATIENCE_S, f"{names} agree")


async def test_membership_changes(tmp_path: Path) -> None:
    """Replace the leader, then add a member and remove another one."""
    async with Cluster(KvstoreTarget("native"), tmp_path, ClusterOptions(), newcomers=2) as cluster:
        leader = await cluster.leader()
        one, other = (member for member in ALL if member != leader)
        fault = make_injector(cluster, [leader], "member.remove")
        await fault.start()
        assert await wait_for_evidence(fault) == f"{leader} was removed and does not serve"
        await all_know(cluster, one, other)
        assert set(cluster.client_addresses) == {one, other}, "no client goes to it any more"
        await fault.stop()
        await all_know(cluster, one, other, "n4")

        with Recorder(tmp_path / "history.jsonl", {}) as recorder:
            await check_removed_members(cluster, recorder)
            events = recorder.fault_events
        assert all(event.effective for event in events), events
        told = [(event.kind, *event.target) for event in events]
        assert told == [(REMOVED, leader), *((LISTED, member) for member in cluster.members)]

        fault = make_injector(cluster, [one], "member.add")
        await fault.start()
        await wait_until(lambda: "n5" in cluster.processes, PATIENCE_S)
        await asyncio.to_thread(cluster.processes["n5"].kill)  # before it has joined
        assert await wait_for_evidence(fault) == "n5 joined as a learner and was promoted"
        assert cluster.processes["n5"].starts == 2, "it was started again until it joined"
        await all_know(cluster, one, other, "n4", "n5")
        await fault.stop()
        await all_know(cluster, other, "n4", "n5")


async def test_concurrent_removals_leave_a_majority(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Remove all three members at the same time, with simulated changes."""
    cluster = Cluster(PingTarget(), tmp_path, ClusterOptions(), newcomers=6)
    sizes: list[int] = []
    names = iter(["n4", "n5", "n6", "n7", "n8", "n9"])

    async def add(cluster: Cluster, _: float) -> str:
        await asyncio.sleep(0)
        return next(names)

    async def promote(cluster: Cluster, name: str, _: object) -> None:
        cluster.members = (*cluster.members, name)

    async def remove(cluster: Cluster, name: str, _: object) -> None:
        await asyncio.sleep(0)
        cluster.mark_removed(name)
        sizes.append(len(cluster.members))

    for change in (add, promote, remove):
        name = "add_learner" if change is add else change.__name__
        monkeypatch.setattr(f"chaos.nemesis.injectors.membership.{name}", change)
    faults = [make_injector(cluster, [member], "member.remove") for member in ALL]
    for fault in faults:
        await fault.start()
    await asyncio.gather(*(fault.end_loop() for fault in faults))
    assert set(cluster.removed) == set(ALL)
    assert min(sizes) == 2
    for fault in faults:
        await fault.stop()
    assert len(cluster.members) == 3


def test_every_fault_type_is_tested() -> None:
    import inspect
    import sys

    source = inspect.getsource(sys.modules[__name__])
    for name in ("test_availability.py", "test_bursts.py"):
        source += Path(__file__).with_name(name).read_text()
    untested = [
        kind for kind in FAULT_TYPES if f'"{kind}"' not in source and not kind.startswith("admin.")
    ]
    assert untested == []
