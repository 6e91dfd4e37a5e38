"""The checker of the workload ``sql-bank``."""

import pytest

from chaos.api import History, Kind
from chaos.workloads.sqlbank import check_sql_bank
from tests.chaos.checkers.records import op

MOVED = [90, 110, 100, 100, 100]


@pytest.mark.parametrize(
    ("result", "change", "found"),
    [
        (True, {}, set()),
        (True, {"transfers": [], "balances": [100] * 5}, {Kind.LOST_WRITE}),
        (True, {"transfers": ["t", "t"]}, {Kind.APPLIED_TWICE, Kind.WRONG_TOTAL}),
        (True, {"balances": [100, *MOVED[1:]]}, {Kind.WRONG_TOTAL}),
        (True, {"integrity": "row 1 missing from index"}, {Kind.MEMBERS_DISAGREE}),
        ({"failed": {}}, {}, {Kind.FAILED_WRITE_APPLIED}),
    ],
)
def test_the_checker_rejects_wrong_histories(result, change, found):
    call = {"args": {"name": "t", "source": 1, "target": 2, "amount": 10}}
    audit = {"balances": MOVED, "transfers": ["t"], "integrity": "ok", **change}
    operations = [op(0, "transfer", (1, 2), call, result), op(1, "read", (3, 4), None, audit)]
    assert check_sql_bank(History(operations=operations)).counts.keys() == found
