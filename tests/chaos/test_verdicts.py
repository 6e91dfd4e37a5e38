"""What "ok", "violated" and "inconclusive" mean for a user's workload and model."""

import itertools
import json
from decimal import Decimal
from pathlib import Path

import pytest
from click.testing import CliRunner

from chaos.api import (
    Call,
    History,
    Kind,
    LoadFloor,
    NotApplied,
    Outcome,
    Verdict,
    check_against,
    check_convergence,
    check_history,
    read_history,
)
from chaos.checkers.answers import RecordedCall
from chaos.checkers.assumptions import check_recovery
from chaos.cli import main
from chaos.history.format import HEAL, FaultEvent, MemberState
from chaos.history.recorder import Recorder
from chaos.history.values import MachineTypes
from chaos.mutants import checkout
from chaos.report.page import page
from chaos.workloads.base import WorkloadFailed, workload_errors
from chaos.workloads.registry import WORKLOADS
from consensus import CommandFailed, OutcomeUnknown, Refused
from consensus.types import Applied
from tests.chaos.oracle.programs import COUNTING, MACHINES
from tests.chaos.oracle.workloads import VALUES, Counting
from tests.chaos.recorded_calls import ADD, record, setting_of

READ = Call("read", reads=True)
PROGRAM = {"workload": f"{Counting.__module__}:Adding", "model": f"{COUNTING}.Expected"}


@pytest.fixture
def path(tmp_path):
    return tmp_path / "history.jsonl"


async def test_each_value_equals_only_itself_after_recording(path):
    machine = f"{MACHINES}:Box"
    calls = [(Call("swap", {"key": value}), value) for value in VALUES]
    history = await record(path, *calls, machine=machine)
    types = MachineTypes(machine)
    recorded = [RecordedCall(operation, types) for operation in history.operations]
    assert [type(call.arguments["key"]) for call in recorded] == list(map(type, VALUES))
    for one, other in itertools.product(range(len(VALUES)), repeat=2):
        assert recorded[one].returned(VALUES[other]) == (one == other), (one, other)


@pytest.mark.parametrize(
    ("result", "expected", "is_equal"),
    [
        ({1: (2,)}, {"1": [2]}, True),
        ({"1": 2}, {1: 2}, False),
        ({1, 2}, {"text": "{2, 1}"}, True),
        ({1, 2}, {"text": "{3, 1}"}, False),
        ([Decimal("1.50")], (Decimal("1.5"),), True),
        ("1.5", Decimal("1.5"), False),
        (Refused("no"), {"refused": "no"}, True),
    ],
)
async def test_other_forms_of_a_result(path, result, expected, is_equal):
    (operation,) = (await record(path, (READ, result))).operations
    assert RecordedCall(operation, MachineTypes()).returned(expected) == is_equal


@pytest.mark.parametrize("method", ["get", "read"])
async def test_a_command_with_the_name_of_a_read_can_have_an_unknown_outcome(path, method):
    (operation,) = (await record(path, (Call(method), OutcomeUnknown()))).operations
    assert operation.outcome is Outcome.UNKNOWN
    assert operation.may_write


async def test_a_method_without_a_result_is_inconclusive(path):
    history = await record(path, (ADD, 2), (READ, NotApplied("wrong name")))
    result = CliRunner().invoke(main, ["check", str(path)])
    assert result.exit_code == 2
    assert "add 1 0 0 0 0 read 0 0 0 1 0" in " ".join(result.output.split())
    assert "no call of read had a result (1 were made): wrong name" in result.output
    assert "remedy: If the calls are invalid" in result.output
    assert 'class="differs"><td><code>read' in page(history, check_history(history), "history")


async def test_a_result_in_an_earlier_cell_counts(path):
    history = await record(path, (ADD, 2), (READ, NotApplied()), tested_before=["read"])
    assert check_history(history).verdict is Verdict.OK


async def test_a_workload_whose_calls_are_all_invalid_violates_nothing(path):
    history = await record(path, (ADD, NotApplied()))
    history.faults.append(FaultEvent(0, HEAL, "end", ()))
    assert check_history(history).verdict is Verdict.INVALID


async def test_a_malformed_history_violates_nothing(path):
    history = await record(path, (ADD, 2), (READ, 7))
    assert check_history(history).verdict is Verdict.VIOLATED
    history.operations[1].start = history.operations[0].start
    assert check_history(history).verdict is Verdict.INVALID


@pytest.mark.parametrize(
    ("step", "text"),
    [
        (lambda state, method, arguments: arguments["count"], "raised KeyError: 'count'"),
        (lambda state, method, arguments: Decimal("two"), "raised InvalidOperation"),
        (lambda state, method, arguments: read_history(Path("/")), "raised HistoryError"),
        (lambda state, method, arguments: None, "instead of (state, result)"),
        (lambda state, method, arguments: ([], 2), "must be hashable"),
        (lambda state, method: (2, 2), "takes 2 positional arguments"),
    ],
)
async def test_a_mistake_in_a_model_is_shown_at_its_line(path, step, text):
    model = Counting.Expected()
    model.step = step
    result = check_against(await record(path, (ADD, 2)), model)
    assert result.verdict is Verdict.INVALID
    assert text in result.findings[0].text
    assert f"{__file__}:{step.__code__.co_firstlineno}" in result.findings[0].text


class Overdrawn(Exception):
    pass


class EmptyAccount:
    """A model without ``per_key``."""

    def initial(self):
        return 0

    def step(self, state, method, arguments):
        raise Overdrawn("empty")


@pytest.mark.parametrize(
    ("result", "verdict"),
    [
        (CommandFailed("Overdrawn", "empty"), Verdict.OK),
        (CommandFailed("KeyError", "empty"), Verdict.VIOLATED),
        (2, Verdict.VIOLATED),
    ],
)
async def test_a_model_can_raise_an_exception_of_the_program(path, result, verdict):
    history = await record(path, (ADD, result), model=f"{__name__}:EmptyAccount")
    assert check_history(history).verdict is verdict


async def test_a_finding_says_that_calls_lack_their_key(path):
    model = Counting.Expected()
    model.per_key = True
    history = await record(path, (Call("add", {"amount": 2}, key="a"), 2), (READ, 2))
    assert "without a key" in check_against(history, model).findings[0].text


class PerKey(Counting.Expected):
    per_key = True


@pytest.mark.parametrize(
    ("header", "fault", "expected"),
    [
        ({}, "later", {"disagree"}),
        ({}, "earlier", {"disagree", "snapshot"}),
        ({"model": f"{__name__}:PerKey"}, "none", {"disagree", "per_key"}),
        (PROGRAM, "later", {"disagree", "from a cache"}),
        (PROGRAM, "earlier", {"disagree", "from a cache", "handler", "snapshot"}),
        (PROGRAM | {"engine": ""}, "earlier", {"disagree", "outdated", "lost"}),
    ],
)
async def test_a_report_names_only_causes_that_can_apply(path, header, fault, expected):
    history = await record(path, (ADD, 2), (READ, 7), (READ, 7), **header)
    if fault != "none":
        wrong_read = history.operations[1]
        time = wrong_read.start if fault == "earlier" else wrong_read.end + 1
        history.faults.append(FaultEvent(time, "proc.kill", "start", ("n1",)))
    report = check_history(history)
    lines = report.explanation()
    causes = [line for line in lines if line.startswith("usual cause")]
    assert len(causes) == len(expected)
    assert all(word in " ".join(causes) for word in expected)
    assert ("no fault preceded the violation" in lines) == (fault != "earlier")
    html = page(history, report, "history")
    assert ("No fault preceded the violation." in html) == (fault != "earlier")
    assert html.partition('id="causes"')[2].partition("</ul>")[0].count("<li>") == len(expected)


async def test_a_fault_before_the_late_answer_of_a_concurrent_call_precedes_the_violation(path):
    history = await record(path, (ADD, NotApplied()), (READ, 2), (ADD, 2))
    refused, read, _ = history.operations
    refused.process, refused.end = 9, read.end + 2
    history.faults.append(FaultEvent(read.end + 1, "proc.pause", "start", ("n1",)))
    report = check_history(history)
    assert report.violations == {Kind.NOT_LINEARIZABLE: 1}
    assert "no fault preceded the violation" not in report.explanation()


async def test_the_diagram_shows_the_result_of_a_call_and_not_its_index(path):
    history = await record(path, (ADD, Applied(1, 5, None)))
    html = page(history, check_history(history), "history")
    assert "add(amount=2) → returned None</text>" in html


class Mistaken(Counting):
    def draw(self, process):
        return process.rng.choice([])

    @classmethod
    def checks(cls):
        return [lambda history: history.calls, lambda history: None]


async def test_a_mistake_in_a_workload_is_shown_at_its_line(path):
    line = Mistaken.draw.__code__.co_firstlineno + 1
    with (
        Recorder(path, {}) as recorder,
        pytest.raises(WorkloadFailed, match=f"IndexError.*test_verdicts.py:{line}"),
        workload_errors(),
    ):
        await Mistaken(setting_of(recorder, {})).run()


async def test_an_unsupported_argument_is_shown_at_its_line(path):
    with pytest.raises(WorkloadFailed, match=r"add cannot be called.*test_verdicts\.py:"):
        await record(path, (Call("add", {"amount": object()}), 2))


async def test_a_failing_checker_is_inconclusive(path):
    report = check_history(await record(path, (ADD, 2), workload=f"{__name__}:Mistaken"))
    assert report.verdict is Verdict.INVALID
    assert report.counts == {Kind.MISTAKE: 2}
    assert __file__ in report.findings[0].text


async def test_an_error_of_the_harness_has_not_the_exit_code_of_a_violation(path):
    await record(path, (ADD, 2), floor={"unknown": 1})
    result = CliRunner().invoke(main, ["check", str(path), "--json"])
    assert result.exit_code == 2
    assert json.loads(result.output)["verdict"] == "invalid"


def test_each_undecided_check_has_its_own_reason():
    for workload in WORKLOADS:
        report = check_history(History({"workload": workload}), LoadFloor(0, 0, 0))
        assert report.remedies
        assert not [found for found in report.findings if "too little evidence" in found.text]


def test_a_member_at_another_index_is_not_compared():
    states = [MemberState("n1", 5, "a"), MemberState("n2", 5, "a"), MemberState("n3", 6, "b")]
    result = check_convergence(History(states=states))
    assert result.verdict is Verdict.UNKNOWN
    assert "n3 at 6" in result.findings[0].text


def test_a_run_that_ends_during_a_fault_shows_no_recovery(path):
    with Recorder(path, {"workload": "calls"}) as recorder:
        recorder.fault("proc.kill", "start", ["n1"])
        recorder.invoke(0, "add", "")
    history = read_history(path)
    assert check_recovery(history).verdict is Verdict.UNKNOWN
    assert not check_history(history).violations


async def test_blank_lines_and_a_byte_order_mark_of_a_history_are_ignored(path):
    history = await record(path, (ADD, 2))
    path.write_text(f"\n{path.read_text()}\n \n", encoding="utf-8-sig")
    assert read_history(path) == history


def test_an_installed_copy_has_no_mutants(tmp_path, monkeypatch):
    assert checkout.has_checkout()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(checkout, "__file__", str(tmp_path / "chaos/mutants/checkout.py"))
    assert not checkout.has_checkout()
