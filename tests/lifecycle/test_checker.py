"""The comparison of calls with the model, on records that it must accept or reject."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest

from consensus import Entry
from consensus.testing.lifecycle import Subject, Violation
from consensus.testing.lifecycle.model import Model
from consensus.testing.lifecycle.records import Answer, CallOutcome, RecordedCall, Records
from consensus.testing.lifecycle.replay import ModelReplay
from statemachines import Counter

NOW = datetime(2030, 1, 1, tzinfo=UTC)


class Script:
    """Writes the records of a group with a counter."""

    def __init__(self) -> None:
        self.records = Records()

    def begin(
        self, method: str = "add", outcome: CallOutcome = CallOutcome.DROPPED
    ) -> RecordedCall:
        is_command = method == "add"
        arguments = {"amount": 1} if is_command else {}
        call = RecordedCall("Counter", method, arguments, is_command, self.records.moment(NOW))
        call.outcome = outcome
        self.records.calls.append(call)
        return call

    def apply(self, amount: int = 1) -> None:
        entry = Entry(1, self.records.last_index + 1, 0, Counter.encode("add", amount=amount))
        self.records.add_entries("Counter", [entry])

    def end(self, call: RecordedCall, result: int) -> None:
        call.ended, call.outcome = self.records.moment(NOW), CallOutcome.ACKNOWLEDGED
        call.answers.append(Answer.of(result))

    def add(self, result: int) -> None:
        call = self.begin()
        self.apply()
        self.end(call, result)

    def verdict(self) -> str:
        replay = ModelReplay(
            self.records, {"Counter": Model(Subject(Counter), False, Path())}, [NOW]
        )
        try:
            replay.check_commands()
            replay.check_queries()
        except Violation as violation:
            return violation.kind
        return "correct"


@pytest.fixture
def script() -> Script:
    return Script()


def test_equal_concurrent_calls_may_end_in_any_order(script: Script) -> None:
    first, second = script.begin(), script.begin()
    script.apply()
    script.apply()
    script.end(first, 2)
    script.end(second, 1)
    assert script.verdict() == "correct"


def test_two_acknowledged_calls_cannot_share_an_entry(script: Script) -> None:
    first, second = script.begin(), script.begin()
    script.apply()
    script.end(first, 1)
    script.end(second, 1)
    assert script.verdict() == "lost command"


def test_an_entry_after_the_acknowledgement_does_not_count(script: Script) -> None:
    script.end(script.begin(), 1)
    script.apply()
    assert script.verdict() == "lost command"


def test_an_entry_with_other_arguments_does_not_count(script: Script) -> None:
    call = script.begin()
    script.apply(amount=2)
    script.end(call, 2)
    assert script.verdict() == "lost command"


def test_a_result_must_be_that_of_the_model(script: Script) -> None:
    script.add(1)
    script.add(1)
    assert script.verdict() == "wrong result"


@pytest.mark.parametrize(
    ("outcome", "entries", "is_correct"),
    [
        (CallOutcome.UNKNOWN, 0, True),
        (CallOutcome.UNKNOWN, 1, True),
        (CallOutcome.UNKNOWN, 2, False),
        (CallOutcome.DROPPED, 0, True),
        (CallOutcome.DROPPED, 1, False),
    ],
)
def test_entries_of_a_call_without_a_result(
    script: Script, outcome: CallOutcome, entries: int, is_correct: bool
) -> None:
    script.begin(outcome=outcome)
    for _ in range(entries):
        script.apply()
    assert script.verdict() == ("correct" if is_correct else "repeated or dropped command applied")


@pytest.mark.parametrize(
    ("answer", "is_linearizable", "verdict"),
    [
        (1, True, "correct"),
        (0, True, "wrong answer"),
        (0, False, "correct"),
        (2, False, "wrong answer"),
    ],
)
def test_a_query_between_two_commands(
    script: Script, answer: int, is_linearizable: bool, verdict: str
) -> None:
    script.add(1)
    query = script.begin("read")
    query.is_linearizable = is_linearizable
    script.end(query, answer)
    script.add(2)
    assert script.verdict() == verdict


def test_a_query_cannot_be_older_than_an_earlier_query(script: Script) -> None:
    script.begin(outcome=CallOutcome.UNKNOWN)
    script.apply()
    script.end(script.begin("read"), 1)
    script.end(script.begin("read"), 0)
    assert script.verdict() == "wrong answer"


def test_members_must_apply_the_same_entry_at_an_index(script: Script) -> None:
    script.apply()
    script.records.add_entries("Counter", [Entry(2, 1, 0, b"")])
    assert [each.kind for each in script.records.violations] == ["two entries at one index"]
