"""Costly commands cause a snapshot, so that a replay after a crash is short."""

import pytest

from consensus import MethodMachine, command, query
from consensus.engines import replay_cost
from consensus.engines.native import NativeEngine
from consensus.engines.pysyncobj import PySyncObjEngine
from consensus.engines.replay_cost import SNAPSHOT_ENTRIES, ReplayCost, is_replay_long
from consensus.runtime.concurrency.cpu_times import CpuTimes
from consensus.testing.engines import RunningNodes, propose_numbers
from tests.consensus.testing.groups import LoopbackGroup
from tests.waiting import wait_until, wait_until_sync


class Host:
    def __init__(self):
        self._cpu_times = CpuTimes()
        self.may_save = True

    def _may_save_early(self):
        return self.may_save


@pytest.mark.parametrize(
    ("commands_cpu_s", "snapshot_cpu_s", "is_long"),
    [(0.9, 0, False), (1, 0, True), (1, 0.05, True), (4.9, 0.5, False), (5, 0.5, True)],
)
def test_the_rule(commands_cpu_s, snapshot_cpu_s, is_long):
    assert is_replay_long(commands_cpu_s, snapshot_cpu_s) is is_long


def test_a_snapshot_costs_its_steps_the_work_of_the_host_and_its_file(monkeypatch):
    host, clock_s = Host(), [0.0]
    monkeypatch.setattr(replay_cost, "thread_time", lambda: clock_s[0])
    cost = ReplayCost(host, SNAPSHOT_ENTRIES)
    host._cpu_times.commands_s = host._cpu_times.tasks_s = 100
    assert cost.needs_snapshot()

    def steps():
        clock_s[0] += 1
        yield None

    cost.begin_snapshot()
    for _ in cost.measured(steps()):
        clock_s[0] += 50  # other work of the event loop
    host._cpu_times.tasks_s += 2
    cost.end_snapshot(round(4 / replay_cost.WRITE_CPU_S_PER_BYTE))
    host._cpu_times.commands_s += 69
    assert not cost.needs_snapshot()
    host._cpu_times.commands_s += 2
    assert cost.needs_snapshot()
    host.may_save = False
    assert not cost.needs_snapshot()


def test_a_longer_interval_or_another_host_turns_the_rule_off():
    host = Host()
    costs = [ReplayCost(host, SNAPSHOT_ENTRIES + 1), ReplayCost(object(), SNAPSHOT_ENTRIES)]
    host._cpu_times.commands_s = 100
    assert not any(cost.needs_snapshot() for cost in costs)


@pytest.fixture
def each_command_is_costly(monkeypatch):
    monkeypatch.setattr(replay_cost, "is_replay_long", lambda commands_cpu_s, _: commands_cpu_s > 0)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("engine", "files"), [(NativeEngine, "*.snap"), (PySyncObjEngine, "snapshot.dump")]
)
async def test_both_engines_follow_the_rule(engine, files, tmp_path, each_command_is_costly):
    cluster = RunningNodes(LoopbackGroup(engine, tmp_path, SNAPSHOT_ENTRIES), tmp_path)
    try:
        await cluster.start_all()
        await propose_numbers(cluster.leader(), 1, 2, 3)
        await wait_until(lambda: any(tmp_path.rglob(files)), 30)
    finally:
        for node in cluster.nodes.values():
            await node.stop()


def counter(factor):
    class Counter(MethodMachine):
        def __init__(self):
            self.value = 0

        if factor == 1:

            @command
            def add(self):
                self.value += 1

        else:

            @command
            def add(self):
                self.value += 2

        @query
        def read(self):
            return self.value

    return Counter


@pytest.mark.slow
def test_a_replay_with_changed_code_keeps_the_way_back(replica_group, monkeypatch):
    former, changed, decisions = counter(1), counter(2), []
    group = replica_group(former, size=1)
    group.proxy(former).add()
    group.stop(crash=True)
    monkeypatch.setattr(replay_cost, "REPLAY_CPU_S_MIN", 1e-9)
    needs_snapshot = ReplayCost.needs_snapshot

    def noted(cost):
        decisions.append(needs_snapshot(cost))
        return decisions[-1]

    monkeypatch.setattr(ReplayCost, "needs_snapshot", noted)
    group.start(machines=[changed])
    assert group.proxy(changed).read() == 2
    count = len(decisions)
    wait_until_sync(lambda: len(decisions) > count + 2, 30)
    assert group.problems()
    group.restart(crash=True, machines=[former])
    assert group.proxy(former).read() == 1
    wait_until_sync(lambda: any(group.directory.glob("a/snap/*.snap")), 30)
