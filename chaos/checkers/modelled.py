"""Checks histories of any state machine against a model that the user writes."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any, Final, Protocol

import attrs

from chaos.checkers.verdict import CheckResult, Finding, Kind, Verdict
from chaos.checkers.wgl import STEPS_MAX, check_wgl
from chaos.history.format import History, Operation, Outcome

CHECKER: Final = "model"


class SequentialModel(Protocol):
    """The expected behaviour of a machine whose calls are made one after the other.

    States must be immutable and hashable.
    """

    per_key: bool
    """True if calls with different keys are independent. Each key then has its own state and is
    searched alone, which makes long histories feasible."""

    def initial(self) -> Hashable:
        """Return the state before the first call (of one key, with ``per_key``)."""

    def step(self, state: Any, method: str, arguments: dict[str, Any]) -> tuple[Hashable, Any]:
        """Return the state after a call, and the call's answer as a JSON value."""


def _as_json(answer: Any) -> Any:
    """Return an answer as it comes back from JSON, with lists in place of tuples."""
    if isinstance(answer, list | tuple):
        return [_as_json(each) for each in answer]
    if isinstance(answer, dict):
        return {key: _as_json(each) for key, each in answer.items()}
    return answer


def check_against(history: History, model: SequentialModel) -> CheckResult:
    """Search for an order of the calls that explains all answers."""
    operations = [
        operation
        for operation in history.operations
        if isinstance(operation.input, dict) and "method" in operation.input
    ]

    # States are wrapped in tuples: for the search, None means that an answer is impossible.
    def step(state: tuple[Hashable], operation: Operation) -> tuple[Hashable] | None:
        call = operation.input
        following, answer = model.step(state[0], call["method"], call["args"])
        if operation.outcome is Outcome.OK and _as_json(answer) != operation.output:
            return None
        return (following,)

    def describe(state: tuple[Hashable], operation: Operation) -> str:
        call = operation.input
        _, expected = model.step(state[0], call["method"], call["args"])
        return (
            f"{describe_call(call)}, which was answered with {operation.output!r}; "
            f"the model expects {expected!r}"
        )

    result = check_wgl(operations, (model.initial(),), step, model.per_key, STEPS_MAX, describe)
    findings = list(result.findings)
    if result.verdict is Verdict.UNKNOWN:
        findings.append(Finding(Kind.UNDECIDED, "the search for an order exceeded its limit"))
    return attrs.evolve(result, checker=CHECKER, findings=tuple(findings))


def describe_call(call: dict[str, Any]) -> str:
    """Return the ``input`` of an operation as a Python call."""
    arguments = ", ".join(f"{name}={value!r}" for name, value in call["args"].items())
    return f"{call['method']}({arguments})"
