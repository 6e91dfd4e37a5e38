"""Lookups in annotated tuples and fractions. ``view_model`` covers rows without annotations."""

from collections.abc import Sequence
from dataclasses import dataclass
from fractions import Fraction

import pytest

from consensus import MethodMachine, Table, command, query
from consensus.machines.adapter import adapter_of
from consensus.runtime.releases import RELEASE_0_8


@dataclass
class Line:
    item: str


@dataclass
class Ticket:
    labels: Sequence[str] = ()
    lines: tuple[Line, ...] = ()
    place: tuple[int, int] = (0, 0)
    share: Fraction = Fraction(0)


class Tracker(MethodMachine):
    tickets: Table[int, Ticket]

    def __init__(self):
        self.tickets = Table(indexes=["labels", "place"])

    @command
    def add(self, ticket):
        self.tickets[len(self.tickets)] = ticket

    @command
    def find(self, values):
        return list(self.tickets.where(**values))

    @query
    def page(self, field, after=None, start=None):
        rows, cursor = self.tickets.order_by(field, start=start).page(2, after)
        return list(rows), cursor


@pytest.fixture
def tracker():
    tracker = Tracker()
    tracker.add(Ticket(["bug"], share=Fraction(1, 2)))
    tracker.add(Ticket(("bug", "new"), (Line("tea"),), (1, 2), Fraction(1, 3)))
    tracker.add(Ticket(share=0))
    return tracker


def test_a_tuple_matches_as_a_whole_and_by_its_items(tracker):
    assert tracker.find({"labels": "bug"}) == [0, 1]
    for values in {"labels": ("bug", "new")}, {"lines.item": "tea"}, {"place": 2}:
        assert tracker.find(values) == [1]
    assert tracker.tickets.count_by("place") == {(0, 0): 2, (1, 2): 1}


def test_empty_tuples_match_nothing():
    tracker = Tracker()
    tracker.add(Ticket())
    assert tracker.find({"labels": "bug"}) == tracker.find({"lines.item": "tea"}) == []


def test_mistakes_with_tuples_are_rejected(tracker):
    with pytest.raises(TypeError, match="Line has no field 'name'"):
        tracker.find({"lines.name": "tea"})
    with pytest.raises(TypeError, match="Convert the value"):
        tracker.find({"place": "1"})
    with pytest.raises(TypeError, match="Convert the value"):
        tracker.page("place", start=1)
    with pytest.raises(TypeError, match="tuple has no field 'name'"):
        len(Table({1: ("ann", 5)}).where(name="ann"))


def test_fractions_are_numbers(tracker):
    keys, cursor = tracker.page("share")
    assert keys + tracker.page("share", cursor)[0] == [2, 1, 0]
    assert tracker.page("-share", start=0.25)[0] == [0, 1]
    assert tracker.find({"share": 0.5}) == tracker.find({"share": Fraction(1, 2)}) == [0]


def test_commands_before_the_activation_keep_their_results_and_indexes(tracker):
    adapter_of(tracker).time.release = RELEASE_0_8
    assert tracker.find({"labels": "bug"}) == [0]
    assert tracker.find({"place": (1, 2)}) == [1]
    assert len(tracker.tickets._rows.indexes) == 2
    assert tracker.find({"share": 0.5}) == []
    with pytest.raises(TypeError, match="tuple has no field 'item'"):
        tracker.find({"lines.item": "tea"})


def test_an_operator_below_a_dict_is_rejected():
    table = Table({1: {"price": 7, "limits": {"lt": 5}}})
    with pytest.raises(TypeError, match="price has no field 'gt'"):
        len(table.where(price__gt=5))
    assert (len(table.where(limits__lt=5)), len(table.where(limits__gt=5))) == (1, 0)
