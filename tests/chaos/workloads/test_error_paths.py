"""Late answers, the long isolation and the recovery, with members that are objects of the test."""

import asyncio
import contextlib
from collections import Counter
from random import Random
from types import SimpleNamespace

import pytest

from chaos.api import (
    Call,
    Kind,
    LoadFloor,
    Outcome,
    ProgramWorkload,
    Verdict,
    WorkloadFailed,
    WorkloadOptions,
    read_history,
)
from chaos.checkers.assumptions import check_assumptions, check_recovery
from chaos.history.format import LOST_ANSWERS
from chaos.history.recorder import Recorder
from chaos.nemesis.aims import AimedIsolation, time_to_outlast, times_to_lose_answers
from chaos.workloads.base import Setting, workload_errors
from chaos.workloads.program import error_paths_of
from tests.waiting import wait_until

MEMBERS = {"n1": "n1", "n2": "n2"}


class ReadOnly(Exception):
    pass


class Connection:
    def __init__(self, member):
        self.member = member
        self.is_usable = True


class Clients(ProgramWorkload):
    refusals = (ReadOnly,)

    def __init__(self, setting):
        super().__init__(setting)
        self.delay_s = dict.fromkeys(MEMBERS, 0)
        self.error = {}
        self.keys = [""]
        self.open_writes = Counter()
        self.open_writes_max = Counter()

    async def connect(self, address, timeout_s):
        return Connection(address)

    def draw(self, process):
        method = process.rng.choice(["put", "add", "pop", "get"])
        return Call(method, key=process.rng.choice(self.keys), reads=method == "get")

    async def send(self, client, call):
        assert client.is_usable, "it has an open request, or has failed"
        member = client.member
        error = self.error.get((member, call.method)) or self.error.get((member, call.key))
        if error is ReadOnly:
            raise error
        client.is_usable = False
        delay_s = self.delay_s[member]
        is_counted = bool(delay_s) and not call.reads
        self.open_writes[member] += is_counted
        self.open_writes_max |= self.open_writes
        try:
            await asyncio.sleep(delay_s)
        finally:
            self.open_writes[member] -= is_counted
        if error:
            raise error
        client.is_usable = True
        return delay_s


@contextlib.asynccontextmanager
async def running(path, **limits):
    with Recorder(path, {}) as recorder, workload_errors():
        options = WorkloadOptions(clients=4, rate=200, timeout_s=0.05)
        workload = Clients(Setting(MEMBERS, MEMBERS, recorder, Random(1), options, limits))
        async with asyncio.TaskGroup() as group:
            group.create_task(workload.run())
            await wait_until(lambda: len(recorder.methods) == 4)
            await error_paths_of(workload).warm_up(list(MEMBERS), 60)
            yield workload
            workload.stop()


async def isolate(path, delay_s, **limits):
    async with running(path, **limits) as workload:
        workload.setting.recorder.fault("net.partition", "start", ["n1"])
        await asyncio.sleep(0)  # Requests that were already admitted reach the member.
        workload.delay_s["n1"] = delay_s
        await error_paths_of(workload).hold_isolation(["n1"])
    assert workload.open_writes_max["n1"] <= 2
    return read_history(path)


@pytest.mark.slow
@pytest.mark.drill("refusal: a method was not tested under a fault")
async def test_a_longer_limit_records_a_late_answer_of_each_method(tmp_path):
    history = await isolate(tmp_path / "short", 0.6, answer_within_s=0.5)
    result = check_assumptions(history, LoadFloor(0, 0, 0))
    assert result.verdict is Verdict.OK
    assert [finding.kind for finding in result.findings] == [Kind.UNANSWERED] * 4

    history = await isolate(tmp_path / "long", 0.6)
    assert not check_assumptions(history, LoadFloor(0, 0, 0)).findings
    assert {call.outcome for call in history.operations} == {Outcome.OK}
    assert len({call.method for call in history.operations if call.output == 0.6}) == 4


@pytest.mark.slow
@pytest.mark.parametrize(
    ("members", "error", "violations"),
    [(["n1"], OSError, 1), (["n1"], ReadOnly, 0), (["n1", "n2"], ReadOnly, 2)],
)
async def test_each_member_must_answer_each_method_again(tmp_path, members, error, violations):
    async with running(tmp_path / "history", recover_within_s=3) as workload:
        workload.error = {(member, "pop"): error for member in members}
        await error_paths_of(workload).check_recovery(list(MEMBERS), "the fault")
    result = check_recovery(read_history(tmp_path / "history"))
    assert result.counts.get(Kind.NOT_RECOVERED, 0) == violations


@pytest.mark.slow
@pytest.mark.parametrize("afterwards", ["fails", "recovers", "is not drawn"])
async def test_a_member_must_answer_a_failed_key_again(tmp_path, monkeypatch, afterwards):
    monkeypatch.setattr("chaos.workloads.program.WRITE_PAUSE_S", 0)
    async with running(tmp_path / "history", recover_within_s=6) as workload:
        workload.keys = ["ann", "bob"]
        workload.error = {("n1", "ann"): OSError}
        await wait_until(lambda: workload.setting.recorder.outcomes[Outcome.UNKNOWN] > 10, 60)
        if afterwards == "recovers":
            workload.error = {}
        elif afterwards == "is not drawn":
            workload.keys = ["bob"]
        await error_paths_of(workload).check_recovery(list(MEMBERS), "the fault")
    findings = check_recovery(read_history(tmp_path / "history")).findings
    texts = [finding.text for finding in findings if finding.kind is Kind.NOT_RECOVERED]
    assert bool(texts) == (afterwards == "fails")
    assert all("for the key 'ann'" in text for text in texts)


async def test_a_write_of_each_method_is_kept_back_until_a_fault_has_started(tmp_path, monkeypatch):
    monkeypatch.setattr("chaos.workloads.error_paths.HOLDING_S", 60)
    async with running(tmp_path / "history") as workload:

        async def start_fault():
            workload.setting.recorder.fault("net.partition", "start", ["n1"])
            workload.delay_s["n1"] = 0.01

        methods = await error_paths_of(workload).send_writes(["n1"], start_fault)
    history = read_history(tmp_path / "history")
    earlier = [call for call in history.operations if call.start < history.faults[0].t]
    assert methods == ["add", "pop", "put"]
    assert {call.method for call in earlier if call.output == 0.01} >= set(methods)


async def test_a_write_with_a_lost_answer_is_read_before_the_next_write(tmp_path, monkeypatch):
    monkeypatch.setattr("chaos.workloads.error_paths.HOLDING_S", 60)
    monkeypatch.setattr("chaos.workloads.error_paths.READ_WITHIN_S", 60)
    monkeypatch.setattr("chaos.workloads.unread_writes.READ_WITHIN_S", 60)
    async with running(tmp_path / "history") as workload:
        paths, recorder = error_paths_of(workload), workload.setting.recorder

        async def start_fault():
            recorder.fault(LOST_ANSWERS, "start", ["n1"])

        async def wait_for_calls():
            enough = recorder.outcomes[Outcome.OK] + 20
            await wait_until(lambda: recorder.outcomes[Outcome.OK] > enough, 60)

        await paths.send_writes(["n1"], start_fault)
        await wait_for_calls()
        recorder.fault(LOST_ANSWERS, "end", ["n1"])
        paths.unread.delivered()
        await paths.wait_for_reads()
        writes = recorder.writes
        await wait_until(lambda: recorder.writes > writes, 60)
    history = read_history(tmp_path / "history")
    start, end = (fault.t for fault in history.faults)
    next_write = min(it.start for it in history.operations if it.may_write and it.start > start)
    reads = [it for it in history.operations if (it.method, it.node) == ("get", "n2")]
    assert any(end < read.start and read.end < next_write for read in reads)


@pytest.mark.parametrize(
    ("is_toxid", "timeout_s", "note"),
    [(True, 30, "gave up put after 30 s"), (False, 3, "add, pop, put that was applied and then")],
)
async def test_the_report_names_a_timeout_that_no_fault_has_tested(
    tmp_path, monkeypatch, is_toxid, timeout_s, note
):
    monkeypatch.setattr("chaos.nemesis.aims.ROUNDS_MAX", 0)
    cluster = SimpleNamespace(is_toxid=is_toxid, hosts=None, members=[])
    fault = SimpleNamespace(label="the fault")
    injector = SimpleNamespace(cluster=cluster, fault=fault, targets=["n1"], others=["n2"])
    async with running(tmp_path / "history") as workload:
        error_paths_of(workload).timeouts_s["put"] = timeout_s
        await AimedIsolation(injector, error_paths_of(workload), 1).follow_up()
    result = check_assumptions(read_history(tmp_path / "history"), LoadFloor(0, 0, 0))
    assert result.verdict is Verdict.OK
    assert any(note in finding.text for finding in result.findings)


def test_one_loss_of_answers_outlasts_the_short_timeouts():
    assert [time_to_outlast(each) for each in ([0.01, 30], [2, 3, 30])] == [0, 3.5]


@pytest.mark.parametrize(
    ("timeouts_s", "expected"),
    [
        ([0.01], []),
        ([4, 4.1], [2.6]),
        ([30, 2, 45], [1.3, 7]),
        ([1, 2, 4, 8], [0.65, 1.3, 2.6]),
    ],
)
def test_answers_are_lost_for_a_part_of_each_distinct_timeout(timeouts_s, expected):
    assert times_to_lose_answers(timeouts_s) == pytest.approx(expected)


async def test_a_mistake_in_an_open_request_ends_the_run(tmp_path):
    async def run():
        async with running(tmp_path / "history") as workload:
            workload.delay_s["n1"] = 0.1
            workload.error["n1", "get"] = KeyError("total")
            await asyncio.sleep(60)

    with pytest.raises(WorkloadFailed):
        await run()
