"""Runs that achieve only a fraction of their load or faults."""

from __future__ import annotations

import attrs
import pytest

from chaos.checkers.achieved import Achieved, achieved_load
from chaos.checkers.assumptions import LoadFloor, check_assumptions
from chaos.checkers.verdict import Kind, Verdict
from chaos.history.format import FaultEvent, History
from chaos.workloads.registry import find_workload
from tests.chaos.checkers.records import op


def run_with(operations: int, planned: int) -> History:
    """Return 10 s at a requested 20 operations/s, with overlapping faults from 2 s to 7 s."""
    plan = {"fault": [{}] * planned}
    history = History({"seconds": 10, "load": {"rate": 20}, "plan": plan, "min_share": 0.25})
    history.operations = [op(n, "read", (2 * n, 2 * n + 1)) for n in range(operations)]
    history.faults = [
        FaultEvent(second * 10**9, "proc.kill", phase, ("n1",), number=number)
        for second, phase, number in (
            (2, "start", 1),
            (3, "start", 2),
            (5, "end", 1),
            (7, "end", 2),
        )
    ]
    return history


def test_no_load_is_required_during_faults() -> None:
    history = run_with(30, 2)
    assert achieved_load(history) == Achieved(30, 100)
    history.faults.pop()
    assert achieved_load(history) == Achieved(30, 40)


def test_no_rate_is_required_of_clients_that_wait_for_a_lock() -> None:
    history = run_with(1, 2)
    history.header["floor"] = attrs.asdict(find_workload("lock").floor)
    assert achieved_load(history) == Achieved(1, 0)


@pytest.mark.parametrize(
    ("operations", "planned", "kinds"),
    [(25, 8, set()), (24, 8, {Kind.TOO_LITTLE_LOAD}), (25, 9, {Kind.TOO_FEW_FAULTS})],
)
def test_minimum_share(operations: int, planned: int, kinds: set[Kind]) -> None:
    history, floor = run_with(operations, planned), LoadFloor(0, 0, 0)
    result = check_assumptions(history, floor)
    assert set(result.counts) == kinds
    assert result.verdict is (Verdict.INVALID if kinds else Verdict.OK)
    del history.header["min_share"]  # as in histories of earlier releases
    assert check_assumptions(history, floor).verdict is Verdict.OK
