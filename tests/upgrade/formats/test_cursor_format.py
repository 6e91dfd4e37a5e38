"""Issued cursors continue behind their rows: the form of release 0.7, and that of release 0.8.

``python -m tests.upgrade.formats.test_cursor_format FILE.json`` writes such a sample.
"""

import enum
import json
import sys
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from uuid import UUID

import pytest

from consensus import MethodMachine, Table, command, query

STORED = Path(__file__).parents[1] / "stored"


class Color(enum.Enum):
    RED = 1


NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)
VALUES = [None, Decimal("1.5"), "é", "é long" * 300, b"\0", UUID(int=1), date(2030, 1, 1)]
VALUES += [NOON.replace(tzinfo=None), NOON, timedelta(1), (1, "a"), Color.RED, IPv4Address(1)]
VALUES += [IPv4Network("10.0.0.0/8"), time(8), {"without": "order"}]


class Rows(MethodMachine):
    def __init__(self):
        self.rows = Table({key: {"value": value} for key, value in enumerate(VALUES)})

    @command
    def remove(self, key):
        del self.rows[key]

    @query
    def page(self, limit, after=None):
        rows, cursor = self.rows.order_by("value").page(limit, after)
        return list(rows), cursor


def issued():
    return [Rows().page(limit)[1] for limit in range(1, len(VALUES))]


@pytest.mark.parametrize("name", ["cursors-1.json", "cursors-2.json"])
def test_a_cursor_continues_behind_its_row(name):
    cursors, machine = json.loads((STORED / name).read_text()), Rows()
    assert [machine.page(1, each)[0] for each in cursors] == [[n] for n in range(1, len(VALUES))]
    machine.remove(2)
    assert machine.page(1, cursors[2])[0] == [3]


def test_the_present_form_is_that_of_its_sample():
    assert issued() == json.loads((STORED / "cursors-2.json").read_text())


def test_the_cursor_of_a_fraction_is_that_of_its_sample():
    shares = Fraction(-1, 10), Fraction(2), (Fraction(1, 3),), (1,)
    view = Table({key: {"share": share} for key, share in enumerate(shares)}).order_by("share")
    cursors = json.loads((STORED / "cursors-fractions-1.json").read_text())
    assert [view.cursor(key) for key in range(3)] == cursors
    assert [list(view.page(1, each)[0]) for each in cursors] == [[1], [2], [3]]


if __name__ == "__main__":
    Path(sys.argv[1]).write_text(json.dumps(issued(), indent=1) + "\n")
