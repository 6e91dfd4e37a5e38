"""The example of docs/chaos/CHAOS.md, correct and with bugs."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from chaos.api import (
    CellOptions,
    History,
    Kind,
    MachineTarget,
    Operation,
    Outcome,
    ReplicaTarget,
    Verdict,
    check_against,
    run_cell,
)
from chaos.cli import main
from chaos.report.checks import Report, check_history
from chaos.report.explain import first_violation
from chaos.workloads.base import WorkloadFailed
from chaos.workloads.registry import find_workload
from examples.faults.inventory import InventoryModel
from tests.chaos.checkers.records import op

EXAMPLE = "examples.faults.inventory"


def call(
    number: int, at: tuple[int, int | None], method: str, count: int, answer: object
) -> Operation:
    arguments = {"item": "anvil", "count": count} if count else {"item": "anvil"}
    f = method if count else "read"
    asked = {"method": method, "args": arguments}
    return op(number, f, at, asked, answer, key="anvil")


GOOD = {
    "one after the other": [
        call(0, (1, 2), "deliver", 3, 3),
        call(1, (3, 4), "sell", 1, 2),
        call(2, (5, 6), "stock", 0, 2),
    ],
    "refused": [call(0, (1, 2), "sell", 1, {"refused": "sold out"})],
    "unknown, and seen": [call(0, (1, None), "deliver", 3, None), call(1, (3, 4), "stock", 0, 3)],
}
BAD = {
    "delivery lost": [call(0, (1, 2), "deliver", 3, 3), call(1, (3, 4), "stock", 0, 0)],
    "sold what was not there": [call(0, (1, 2), "sell", 1, 0)],
    "delivered twice": [call(0, (1, 2), "deliver", 3, 3), call(1, (3, 4), "stock", 0, 6)],
}


@pytest.mark.parametrize("operations", GOOD.values(), ids=GOOD.keys())
def test_good(operations: list[Operation]) -> None:
    result = check_against(History(operations=operations), InventoryModel())
    assert result.verdict is Verdict.OK, result.findings


@pytest.mark.parametrize("operations", BAD.values(), ids=BAD.keys())
def test_bad(operations: list[Operation]) -> None:
    result = check_against(History(operations=operations), InventoryModel())
    assert result.counts == {Kind.NOT_LINEARIZABLE: 1}
    assert "anvil" in result.findings[0].text
    assert "was answered" in result.findings[0].text


def test_a_finding_has_the_result_of_the_model() -> None:
    result = check_against(History(operations=BAD["delivered twice"]), InventoryModel())
    assert result.findings[0].text.endswith("was answered with 6; the model expects 3")


def test_the_diagram_of_a_doubled_command_has_its_unknown_call() -> None:
    operations = [call(0, (0, None), "deliver", 50, None)]
    operations += [call(n, (n, n), "deliver", 1, n) for n in range(1, 20)]
    history = History(operations=[*operations, call(20, (20, 20), "stock", 0, 119)])
    result = check_against(history, InventoryModel())
    assert operations[0] in first_violation(history, Report(result.verdict, (result,))).operations


def test_search_beyond_the_step_limit_is_unknown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("chaos.checkers.modelled.STEPS_MAX", 100)
    operations = [call(n, (0, None), "deliver", n + 1, None) for n in range(12)]
    operations.append(call(12, (1, 2), "stock", 0, -1))
    result = check_against(History(operations=operations), InventoryModel())
    assert result.verdict is Verdict.UNKNOWN
    assert result.findings[0].kind is Kind.UNDECIDED


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["--workload", "nonsense"], "'nonsense' is not a workload; there are register, cas"),
        (["--workload", "nowhere:Nothing"], "cannot load 'nowhere:Nothing': ModuleNotFoundError"),
        (["--workload", f"{EXAMPLE}:Inventory"], "is not a Workload class"),
        (["--machine", f"{EXAMPLE}:Inventory"], "uses etcd's API, not a state machine"),
        (
            ["--workload", f"{EXAMPLE}:Customers", "--machine", f"{EXAMPLE}:Customers"],
            "--machine: examples.faults.inventory:Customers",
        ),
    ],
)
def test_wrong_names(tmp_path: Path, words: list[str], text: str) -> None:
    result = CliRunner().invoke(main, ["run", *words, "--out", str(tmp_path)])
    assert result.exit_code == 2
    assert text in " ".join(result.output.split())
    assert "Traceback" not in result.output


@pytest.mark.parametrize(
    ("model", "text"),
    [
        ("nowhere:Model", "cannot load"),
        (f"{EXAMPLE}:Inventory", "is not a model: it lacks initial"),
    ],
)
def test_wrong_model(model: str, text: str) -> None:
    header = {"workload": f"{EXAMPLE}:Customers", "model": model}
    with pytest.raises(WorkloadFailed, match=text):
        check_history(History(header))


@pytest.mark.parametrize(
    ("workload", "text"),
    [(f"{EXAMPLE}:Customers", "is not a model"), ("chaos.api:ModelWorkload", "must define draw")],
)
async def test_a_missing_method_is_found_before_the_run(tmp_path, workload, text) -> None:
    machine = f"{EXAMPLE}:Inventory"
    options = CellOptions(MachineTarget(machine), (), 1, 1, workload=workload, model=machine)
    with pytest.raises(WorkloadFailed, match=text):
        await run_cell(options, tmp_path, print)
    assert not list(tmp_path.iterdir())


def test_own_workload() -> None:
    assert find_workload(f"{EXAMPLE}:Customers").name == "customers"


def killed(machine: str) -> CellOptions:
    """Return the options of a short run in which the leader is killed."""
    return CellOptions(
        target=MachineTarget(f"{EXAMPLE}:{machine}", "native"),
        faults=("kill",),
        seconds=6.0,
        seed=3,
        workload=f"{EXAMPLE}:Customers",
    )


@pytest.mark.slow
@pytest.mark.xdist_group("chaos-clusters")
async def test_correct_machine_survives_a_killed_leader(tmp_path: Path) -> None:
    result = await run_cell(killed("Inventory"), tmp_path, lambda said: None)
    assert result.verdict is Verdict.OK, result.report.findings
    checks = {each.checker for each in result.report.results}
    assert checks == {"assumptions", "recovery", "model", "convergence", "availability"}
    assert result.operations[Outcome.OK.value] > 10


@pytest.mark.slow
@pytest.mark.xdist_group("chaos-clusters")
async def test_incomplete_restore_is_found(tmp_path: Path) -> None:
    """The killed member restores a snapshot."""
    result = await run_cell(killed("ForgetfulInventory"), tmp_path, lambda said: None)
    assert result.verdict is Verdict.VIOLATED
    assert result.report.counts.keys() - {Kind.REPORTED_PROBLEM} == {Kind.MEMBERS_DISAGREE}
    assert "commands, deliveries is " in result.report.findings[-1].text
    assert "<td><code>deliveries</code></td>" in (tmp_path / "report.html").read_text("utf-8")


@pytest.mark.slow
@pytest.mark.xdist_group("chaos-clusters")
@pytest.mark.parametrize(
    ("machine", "kind"),
    [
        ("DriftingInventory", Kind.MEMBERS_DISAGREE),
        ("LossyInventory", Kind.NOT_LINEARIZABLE),
    ],
)
def test_a_machine_with_a_bug_is_found(tmp_path: Path, machine: str, kind: Kind) -> None:
    """The control cell without faults already fails."""
    done = subprocess.run(
        [
            *(sys.executable, "-m", "chaos.cli", "run", "--engine", "native"),
            *("--machine", f"{EXAMPLE}:{machine}", "--workload", f"{EXAMPLE}:Customers"),
            *("--model", f"{EXAMPLE}:InventoryModel", "--faults", "kill"),
            *("--seconds", "4", "--seed", "3", "--out", str(tmp_path), "--json"),
        ],
        capture_output=True,
        text=True,
        timeout=220,
    )
    document = json.loads(done.stdout)
    assert done.returncode == 1, document
    assert [cell["cell"] for cell in document["cells"]] == ["control"]
    assert kind.value in document["cells"][0]["counts"]


@pytest.mark.slow
@pytest.mark.xdist_group("chaos-clusters")
async def test_replica_names_the_nondeterministic_command(tmp_path: Path) -> None:
    target = ReplicaTarget(f"{EXAMPLE}:DriftingInventory")
    options = CellOptions(target, (), 2.0, 3, workload=f"{EXAMPLE}:Customers")
    report = (await run_cell(options, tmp_path, lambda said: None)).report
    texts = [one.text for one in report.findings if one.kind is Kind.REPORTED_PROBLEM]
    pattern = r"DriftingInventory\.deliver at index \d+ is not deterministic"
    assert any(re.match(pattern, text) for text in texts), texts
