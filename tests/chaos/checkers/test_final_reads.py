"""The check of a set that allows stale reads."""

import pytest

from chaos.checkers.sets import check_final_reads
from chaos.checkers.verdict import Verdict
from chaos.history.format import History
from tests.chaos.checkers.records import op


@pytest.mark.parametrize(
    ("reads", "verdict"),
    [
        ([("n1", []), ("n2", []), ("n2", ["a"])], Verdict.OK),
        ([("n1", ["a"]), ("n1", []), ("n2", [])], Verdict.VIOLATED),
        ([("n1", ["a", "b"])], Verdict.VIOLATED),
        ([("n1", [])], Verdict.UNKNOWN),
    ],
    ids=["stale", "lost", "never added", "a member was not read"],
)
def test_an_element_must_be_in_some_final_read(reads, verdict):
    operations = [op(0, "read", (0, 1), None, []), op(1, "add", (2, 3), "a", None)]
    operations[0].node = "n2"
    for number, (member, elements) in enumerate(reads, start=4):
        operations.append(op(number, "read", (number, number), None, elements))
        operations[-1].node = member
    assert check_final_reads(History(operations=operations)).verdict is verdict
