"""Histories of calls and events that the checkers must accept or reject."""

import pytest

from chaos.checkers.calls import EVENTS, check_answered, check_events
from chaos.checkers.verdict import Kind
from chaos.history.format import History, Operation, Outcome


def history_of(received):
    """Three commands, and a subscription; "2b" is the event with number 2 and token b."""
    operations = [
        Operation(n, 0, "add", "", n, outcome=Outcome.OK, input=token, output=n)
        for n, token in enumerate("abc", 1)
    ]
    events = [[int(number), token] for number, token in received.split()]
    operations.append(Operation(9, 1, "get", EVENTS, 0, outcome=Outcome.OK, output=events))
    return History(operations=operations)


@pytest.mark.parametrize(
    ("received", "kinds"),
    [
        ("1a 2b 3c", []),
        ("1a 3c", [Kind.WATCH_GAP]),
        ("1a 2b", [Kind.WATCH_GAP]),
        ("1a 2b 2b 3c", [Kind.WATCH_DUPLICATE]),
        ("1a 3c 2b", [Kind.WATCH_ORDER]),
        ("1a 2x 3c", [Kind.WATCH_WRONG_EVENT]),
        ("1a 2b 3c 4c", [Kind.APPLIED_TWICE]),
    ],
)
def test_events(received, kinds):
    assert list(check_events(history_of(received)).counts) == kinds


@pytest.mark.parametrize("outcome", Outcome)
def test_every_call_must_be_answered(outcome):
    history = history_of("")
    history.operations[0].outcome = outcome
    assert bool(check_answered(history).counts) == (outcome is not Outcome.OK)
