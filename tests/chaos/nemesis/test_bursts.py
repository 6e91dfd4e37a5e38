"""Bursts: their callers, the histories that must be rejected, and runs on real members."""

import asyncio
import os
from random import Random
from types import SimpleNamespace

import pytest

from chaos.api import (
    CellOptions,
    KvstoreTarget,
    MachineTarget,
    MachineWorkload,
    ProgramTarget,
    ReplicaTarget,
    TargetUnavailable,
    WorkloadFailed,
    WorkloadOptions,
    check_against,
    read_history,
    run_cell,
)
from chaos.checkers.exactlyonce import check_exactly_once
from chaos.checkers.verdict import Kind, Verdict
from chaos.history.format import Outcome
from chaos.history.recorder import Recorder
from chaos.matrix.cells import MatrixCell
from chaos.nemesis.injectors.bursts import Burst
from chaos.nemesis.plan import Plan, fault_of
from chaos.workloads.base import Setting
from chaos.workloads.bursts import BurstCallers
from examples.faults.inventory import InventoryModel
from tests.chaos.checkers.records import FAIL, history, op
from tests.waiting import wait_until

INVENTORY = "examples.faults.inventory:Inventory"
CUSTOMERS = "examples.faults.inventory:Customers"
SYSTEMS = {
    "machine": (MachineTarget(INVENTORY), CUSTOMERS),
    "kvstore": (KvstoreTarget(), "register"),
}


def burst(**fields):
    return fault_of({"kind": "load.burst", "at": 0.5, "for": 3, **fields})


class Stalled(MachineWorkload):
    """Its steps end when the test says so."""

    def __init__(self, setting):
        super().__init__(setting)
        self.members, self.clients = [], set()
        self.answer = asyncio.get_running_loop().create_future()

    @classmethod
    def checks(cls):
        return ()

    def connect(self, address, timeout_s):
        return object()

    async def disconnect(self, client):
        self.clients.remove(client)

    async def step(self, process):
        self.members.append(process.member)
        self.clients.add(process.client)
        await self.answer


@pytest.fixture
async def stalled(tmp_path):
    """Return a workload that gets no answers, and a burst of its steps that has had an effect."""
    addresses = dict.fromkeys(("n1", "n2", "n3"), "")
    with Recorder(tmp_path / "history.jsonl", {}) as recorder:
        load = WorkloadOptions(timeout_s=0.01)
        workload = Stalled(Setting(addresses, addresses, recorder, Random(1), load))
        cluster = SimpleNamespace(costs_directory=tmp_path / "costs")
        cluster.costs_directory.mkdir()
        fault = burst(calls=300, **{"for": 0.05})
        injector = Burst(cluster, fault, ["n1", "n2"], Random(1), recorder)
        injector.callers = BurstCallers(workload)
        await injector.start()
        await wait_until(lambda: bool(injector._evidence), 30, "the last call")
        yield workload, injector
        await injector.end_loop()
        await injector.callers.close()
        assert not workload.clients


async def test_a_burst_makes_all_its_calls_and_ends_without_an_answer(stalled):
    workload, injector = stalled
    assert await injector.evidence() == "after 300 calls, 300 wait and 0 have failed"
    assert (len(workload.members), set(workload.members)) == (300, {"n1", "n2"})
    assert len(workload.clients) == 2
    assert os.listdir(injector.cluster.costs_directory)
    await injector.stop()
    assert not os.listdir(injector.cluster.costs_directory)
    assert injector.callers.waiting == 300
    workload.answer.set_result(None)
    await injector.callers.finish()
    assert injector.callers.waiting == 0


async def test_a_mistake_in_a_step_fails_the_run(stalled):
    workload, injector = stalled
    workload.answer.set_exception(KeyError("item"))
    await injector.stop()
    with pytest.raises(WorkloadFailed, match="KeyError"):
        await injector.callers.finish()


@pytest.mark.parametrize(
    ("target", "workload", "reason"),
    [
        (KvstoreTarget(), "lock", "choose another --workload"),
        (KvstoreTarget(program="kvstore"), "register", "slowed down"),
        (ProgramTarget("python app.py {address} {members}"), CUSTOMERS, "slowed down"),
    ],
)
def test_a_burst_is_rejected_where_it_would_test_nothing(target, workload, reason):
    with pytest.raises(TargetUnavailable, match=reason):
        CellOptions(target, ("burst",), 5, 1, workload=workload).plan()


def test_the_matrix_omits_workloads_without_bursts():
    assert MatrixCell("native", "register", "burst").applies
    assert not MatrixCell("native", "lock", "burst").applies


@pytest.mark.parametrize(
    ("unknown", "total", "verdict"),
    [
        (0, 10, Verdict.OK),
        (0, 11, Verdict.VIOLATED),
        (2, 12, Verdict.OK),
        (2, 13, Verdict.VIOLATED),
    ],
)
def test_a_rejected_call_must_have_no_effect(unknown, total, verdict):
    """Of 2,000 concurrent additions, 10 have succeeded, a few are unknown, and the rest failed."""

    def calls(write, request, read_request):
        for number in range(2000):
            if number < 10:
                yield op(number, write, (number, 3000), request, number + 1)
            elif number < 10 + unknown:
                yield op(number, write, (number, None), request)
            else:
                yield op(number, write, (number, 3000), request, outcome=FAIL)
        yield op(2000, "read", (4000, 4001), read_request, total)

    deliver = {"method": "deliver", "args": {"item": "anvil", "count": 1}}
    stock = {"method": "stock", "args": {"item": "anvil"}}
    modelled = history(calls("deliver", deliver, stock))
    assert check_against(modelled, InventoryModel()).verdict is verdict
    assert check_exactly_once(history(calls("add", None, None))).verdict is verdict


async def run(system, directory, *faults, **options):
    target, workload = system
    cell = CellOptions(target, (), 2, 1, workload=workload, given_plan=Plan(faults, 1), **options)
    return await run_cell(cell, directory / "cell", lambda _: None)


@pytest.fixture
def plant(tmp_path, monkeypatch):
    """Return a function that makes the members run some code at startup."""

    def plant(code):
        (tmp_path / "sitecustomize.py").write_text(code)
        monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)

    return plant


@pytest.mark.slow
async def test_a_machine_rejects_calls_and_recovers_while_members_fail(tmp_path):
    result = await run(
        (ReplicaTarget(INVENTORY), CUSTOMERS),
        tmp_path,
        burst(**{"for": 5}),
        fault_of({"kind": "proc.kill", "at": 1.5, "for": 1, "target": "leader"}),
        fault_of({"kind": "net.partition", "at": 4, "for": 1, "target": "follower"}),
    )
    assert result.verdict is Verdict.OK, result.report.explanation()
    operations = read_history(result.history_path).operations
    assert sum(each.may_write and each.outcome is Outcome.FAIL for each in operations) > 100


@pytest.mark.slow
@pytest.mark.parametrize("system", SYSTEMS)
async def test_the_outage_without_the_gate_is_found(system, plant, tmp_path):
    plant(
        "import sys\n"
        "from consensus.node.window import Window\n"
        "assert Window.room\n"
        "Window.room = lambda self: sys.maxsize\n"
    )
    # The backlog is about 25 s. On a busy host, the limit grows to at most 12 s.
    calls = 700 if system == "machine" else 1600
    result = await run(SYSTEMS[system], tmp_path, burst(calls=calls), available_within_s=3)
    assert Kind.UNAVAILABLE in result.unexpected


@pytest.mark.slow
async def test_a_rejected_command_that_is_sent_anyway_is_found(plant, tmp_path):
    """Only pushes are rejected: a rejected pop that is sent anyway would remove the evidence."""
    plant(
        "from consensus import QueueFull\n"
        "from consensus.node.flow_control import FlowControl\n"
        "def reject_and_keep(self, *_):\n"
        "    for sequence, command in self.waiting.items():\n"
        "        if b'push' in command:\n"
        "            self._fail(sequence, QueueFull('rejected'))\n"
        "assert FlowControl._shed_late\n"
        "FlowControl._shed_late = reject_and_keep\n"
    )
    queue = MachineTarget("statemachines:Queue"), "queue"
    result = await run(queue, tmp_path, burst(calls=400))
    assert Kind.FAILED_WRITE_APPLIED in result.unexpected
