"""A sample of the oracle on real processes, and the calls that a member rejects."""

from random import Random

import attrs
import pytest

from chaos.api import (
    Call,
    Kind,
    MachineTarget,
    Outcome,
    Process,
    Verdict,
    WorkloadOptions,
    read_history,
)
from chaos.cluster.cluster import Cluster, ClusterOptions
from chaos.history.recorder import Recorder
from chaos.workloads.base import Setting
from tests.chaos.oracle.programs import MACHINES, PROGRAMS, service
from tests.chaos.oracle.services import Several
from tests.chaos.oracle.workloads import AddingToSeveral, Giving, failed

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("chaos-clusters")]


@pytest.mark.parametrize(
    ("name", "seed"), [("types", 3), ("sets", 2), ("timers", 2), ("cache-not-restored", 2)]
)
async def test_a_program_gets_its_verdict(tmp_path, name, seed):
    report = await PROGRAMS[name].run(seed, tmp_path)
    assert report.verdict is PROGRAMS[name].verdict, report.explanation()


@pytest.mark.timeout(600)
async def test_the_defects_of_error_paths_are_found(tmp_path, monkeypatch):
    """One cell usually finds all. A busy host can delay a call until its fault has passed."""
    monkeypatch.setattr("chaos.testing.cell.FAULT_SECONDS_MIN", 0)
    program = attrs.evolve(service(Several, Verdict.VIOLATED), workload=AddingToSeveral)
    missing = {*AddingToSeveral.names, "restart"}
    for seed in (1, 2, 3):
        out = tmp_path / str(seed)
        faults = "partition+pause+kill-all"
        report = await program.run(seed, out, 2, faults=faults, recover_within_s=5)
        (path,) = out.glob("*/history.jsonl")
        keys = {operation.id: operation.key for operation in read_history(path).operations}
        for finding in report.findings:
            if finding.kind is Kind.NOT_LINEARIZABLE:
                missing.discard(keys[finding.operations[0]])
            elif finding.kind is Kind.NOT_RECOVERED and "read had no result" in finding.text:
                missing.discard("restart")
        if not missing:
            break
    assert not missing


async def test_an_exception_of_a_query_is_shown_at_its_line(tmp_path):
    report = await PROGRAMS["misspelt-query"].run(2, tmp_path)
    assert report.methods["read"].raised
    assert "AttributeError" in report.explanation()[0]
    assert "defects.py:" in report.explanation()[0]


async def test_invalid_calls_are_no_results_with_or_without_the_class(tmp_path):
    machine = f"{MACHINES}:Fund"
    invalid = [
        Call("gift", {"amount": 1}),
        Call("give", {"sum": 1}),
        Call("give", {"amount": 1}, reads=True),
        Call("share", {"people": 1}),
        Call("shares", reads=True),
        Call("share", {"people": "two"}, reads=True),
    ]
    async with Cluster(MachineTarget(machine), tmp_path, ClusterOptions()) as cluster:
        addresses = cluster.direct_addresses
        for header in ({"machine": machine}, {}):
            with Recorder(tmp_path / "history.jsonl", header) as recorder:
                workload = Giving(
                    Setting(addresses, addresses, recorder, Random(1), WorkloadOptions(), header)
                )
                process = Process(workload, 0, Random(1), "n1", 30.0)
                rejected = [await workload.make_call(process, call) for call in invalid]
                raised = await workload.query(process, "share", people=0)
                await process.close()
            assert {operation.outcome for operation in rejected} == {Outcome.FAIL}
            assert all(__file__ in operation.error for operation in rejected)
            assert raised.output == failed("ValueError", "nobody")
            assert workload.untested_methods() == {"gift", "give", "shares"}
