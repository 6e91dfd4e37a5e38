"""Histories that are checked against a user's model."""

import pytest

from chaos.checkers.modelled import check_against
from chaos.checkers.verdict import Verdict
from chaos.history.format import History, Operation, Outcome


class Box:
    per_key = False

    def initial(self):
        return None

    def step(self, state, method, arguments):
        return arguments["value"], state


@pytest.mark.parametrize(("last", "verdict"), [(None, Verdict.OK), (1, Verdict.VIOLATED)])
def test_none_is_a_state(last, verdict):
    history = History()
    for n, (value, answer) in enumerate([(1, None), (None, 1), (2, last)]):
        swap = Operation(n, 0, "swap", "", 2 * n, end=2 * n + 1, outcome=Outcome.OK, output=answer)
        swap.input = {"method": "swap", "args": {"value": value}}
        history.operations.append(swap)
    assert check_against(history, Box()).verdict is verdict
