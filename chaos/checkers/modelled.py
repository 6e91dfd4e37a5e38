"""Checks histories of any state machine against a model that the user writes."""

from __future__ import annotations

import re
from collections.abc import Callable, Hashable
from typing import Any, Final, Protocol

import attrs

from chaos.checkers.answers import RecordedCall
from chaos.checkers.verdict import CheckResult, mistake
from chaos.checkers.wgl import STEPS_MAX, check_wgl
from chaos.history.format import History, Operation, Outcome
from chaos.history.values import MachineTypes, as_json, as_python
from chaos.mistakes import describe_error, is_deliberate
from consensus import Refused
from consensus.machines.outcomes.results import failure_result

CHECKER: Final = "model"


class SequentialModel(Protocol):
    """A model of how a state machine should behave when calls are made one at a time.

    States must be immutable and hashable.
    """

    per_key: bool
    """Set this to True if calls with different keys are independent of each other.

    Each key then has its own state and is checked separately, which makes it feasible to check long
    histories. Otherwise, all calls share one state.
    """

    def initial(self) -> Hashable:
        """Return the state before the first call.

        With ``per_key``, this is the state of one key.
        """

    def step(self, state: Any, method: str, arguments: dict[str, Any]) -> tuple[Hashable, Any]:
        """Return the state after a call, and the call's result.

        If the call should be refused, raise ``Refused`` or return ``{"refused": "reason"}`` as the
        result. If it should fail with another exception, return a result such as
        ``{"failed": {"error": "KeyError", "message": "..."}}``. You can also raise the exception if
        your program defines its class. Raising leaves the state unchanged.
        """


class _ModelMistake(Exception):
    """The model cannot be used; the text names the user's line."""


def check_against(history: History, model: SequentialModel, machine: str = "") -> CheckResult:
    """Check linearizability by searching for an order of the calls that explains every result.

    Args:
        machine: the state machine whose classes are needed to decode the values, as
            "module:Machine". Pass it if the history does not name one.
    """
    operations = [operation for operation in history.operations if operation.is_call]
    machine = history.header.get("machine") or machine
    types = MachineTypes(machine)
    # Without the machine's class, a member sends each result as JSON if that is possible.
    has_types = history.header.get("version") != 1 and bool(machine)
    calls = {operation.id: RecordedCall(operation, types, has_types) for operation in operations}

    # States are wrapped in tuples: for the search, None means that an answer is impossible.
    def step(state: tuple[Hashable], operation: Operation) -> tuple[Hashable] | None:
        call = calls[operation.id]
        following, expected = _run_model(model, state[0], operation, call)
        if operation.outcome is Outcome.OK and not call.returned(expected):
            return None
        return (following,)

    def describe(state: tuple[Hashable], operation: Operation) -> str:
        _, expected = _run_model(model, state[0], operation, calls[operation.id])
        return (
            f"{describe_call(operation.input)}, which was answered with "
            f"{as_python(operation.output)}{_raised_at(operation)}; "
            f"the model expects {as_python(as_json(expected))}"
        )

    per_key = getattr(model, "per_key", False)
    try:
        initial = _hashable(model.initial(), model.initial)
        result = check_wgl(operations, (initial,), step, per_key, STEPS_MAX, describe)
    except _ModelMistake as error:
        return mistake(CHECKER, str(error))
    return attrs.evolve(result, checker=CHECKER)


def _run_model(
    model: SequentialModel, state: Hashable, operation: Operation, call: RecordedCall
) -> tuple[Hashable, Any]:
    try:
        pair: Any = model.step(state, operation.input["method"], dict(call.arguments))
    except Refused as error:
        return state, {"refused": str(error)}
    except Exception as error:
        if is_deliberate(error):
            return state, dict(failure_result(error))
        if error.__traceback__ and error.__traceback__.tb_next is None:  # wrong parameters
            raise _ModelMistake(f"{error}{_defined_at(model.step)}") from error
        text = f"for {describe_call(operation.input)} the model raised {describe_error(error)}"
        raise _ModelMistake(text) from error
    if not isinstance(pair, tuple | list) or len(pair) != 2:
        raise _ModelMistake(
            f"for {describe_call(operation.input)} the model returned {pair!r:.100} instead of "
            f"(state, result){_defined_at(model.step)}"
        )
    return _hashable(pair[0], model.step), pair[1]


def _hashable(state: Hashable, source: Callable[..., Any]) -> Hashable:
    try:
        hash(state)
    except TypeError as error:
        raise _ModelMistake(
            f"the model's state must be hashable, such as a tuple or a frozenset: {error}"
            f"{_defined_at(source)}"
        ) from None
    return state


def _defined_at(function: Callable[..., Any]) -> str:
    code = getattr(function, "__code__", None)
    return f" (at {code.co_filename}:{code.co_firstlineno})" if code else ""


def _raised_at(operation: Operation) -> str:
    places = re.findall(r'File "(.+)", line (\d+)', operation.traceback)
    return f" (at {':'.join(places[-1])})" if places else ""


def describe_call(call: dict[str, Any]) -> str:
    """Return the ``input`` of an operation as a Python call."""
    arguments = ", ".join(f"{name}={as_python(value)}" for name, value in call["args"].items())
    return f"{call['method']}({arguments})"
