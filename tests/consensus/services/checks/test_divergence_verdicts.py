"""The conditions under which a difference stops a member."""

from functools import partial

import pytest

from consensus import BytesSnapshot, MethodMachine, command, query
from consensus.machines.adapter import adapter_of
from consensus.machines.router import SingleRouter
from consensus.services.checks.divergence import verdicts
from consensus.services.checks.divergence.parts import DecisiveParts
from consensus.services.checks.divergence.verdicts import StateVerdict
from consensus.services.checks.hashing import complete_steps
from consensus.services.descriptions.programs import describe_program
from consensus.statemachine import run_steps
from statemachines import Counter, Database, Locks, Queue


def series(text):
    """In "1x 2y", the hash at index 1 is x, and the hash at index 2 is y."""
    return [(int(each[0]), frozenset([("part", each[1])])) for each in text.split()]


def comparisons(own, others, voters=3, is_voter=True):
    judge = partial(verdicts.by_majority, is_voter=is_voter, voters=voters)
    opinions = dict(zip("abcd", map(series, others), strict=False))
    return [*verdicts.compare(series(own), opinions, judge)]


def verdict(*arguments, earlier=(), **options):
    found = verdicts.confirmed(verdicts.merge(earlier, comparisons(*arguments, **options)))
    return found and found.verdict


@pytest.mark.parametrize(
    ("own", "others", "expected"),
    [
        ("1x 2x", ["1y 2y", "1y 2y"], StateVerdict.OUTVOTED),
        ("1x 1x", ["1y", "1y"], StateVerdict.OUTVOTED),
        ("1x 2x", ["1y 2y", "1y"], StateVerdict.OUTVOTED),
        ("1x 2x", ["1y 2y", "1z 2z"], StateVerdict.SPLIT),
        ("1x 2x", ["1y 2y", ""], StateVerdict.SPLIT),
        ("1x 1x", ["1y 1y", ""], StateVerdict.SPLIT),
        ("1x", ["1y", "1y"], None),  # one comparison
        ("1x 2y 3x", ["1y 2y 3y", "1y 2y 3y"], None),  # not in a row
        ("1x 1y", ["1y", "1y"], None),  # the repetition agrees
        ("1x 1x", ["1y", ""], None),  # the other side has not confirmed its hash
        ("1x 1x", ["1y 1x", ""], None),  # it has corrected its hash
        ("1x 2x", ["", ""], None),  # silence
        ("1x 3x", ["2y 4y", "2y 4y"], None),  # no common index
        ("1x 2x", ["1x 2x", "1y 2y"], None),  # another member is the minority
    ],
)
def test_only_a_confirmed_difference_stops_a_voter(own, others, expected):
    assert verdict(own, others) is expected


def test_two_of_five_voters_are_no_majority():
    assert verdict("1x 2x", ["1y 2y", "1y 2y"], voters=5) is StateVerdict.SPLIT
    assert verdict("1x 2x", ["1x 2x"], voters=5) is None


def test_a_learner_yields_to_a_majority_and_opens_no_split():
    assert verdict("1x 2x", ["1y 2y", "1y 2y"], is_voter=False) is StateVerdict.OUTVOTED
    assert verdict("1x 2x", ["1y 2y", "1x 2x"], is_voter=False) is None


@pytest.mark.parametrize(("own", "expected"), [("x", None), ("y", StateVerdict.OUTVOTED)])
def test_a_restart_in_the_majority_does_not_make_a_split(own, expected):
    other = {"x": "y", "y": "x"}[own]
    earlier = comparisons(f"1{own}", [f"1{other}", "1x"])
    assert verdict(f"1{own} 2{own}", [f"1{other} 2{other}", ""], earlier=earlier) is expected


def book(ledger, amount):
    ledger.booked += amount


class Ledger(MethodMachine):
    __renamed_fields__ = {"sum": "total"}  # noqa: RUF012

    def __init__(self):
        self.total = self.booked = self.rate = self.name = self.cache = 0

    @command
    def add(self, order):
        self.total += self._converted(order.name)
        book(self, 1)

    def _converted(self, amounts):
        return sum(self.rate * each for each in amounts)

    @query
    def describe(self):
        return self.name, self.cache


class Pickled(Ledger):
    def snapshot(self):
        return BytesSnapshot(b"")

    def restore(self, data):
        pass


def selected(machine, parts=None):
    """Return the parts that count, by default of those that the machine hashes."""
    router = SingleRouter(adapter := adapter_of(machine))
    describe_program(router)
    (name,) = router.adapters
    parts = parts or run_steps(complete_steps(run_steps(adapter.hash_steps())))
    fingerprint = DecisiveParts(router).fingerprint({name: dict.fromkeys(parts, "hash")})
    return {part.partition(".")[2] for part, _ in fingerprint}


def test_only_the_attributes_that_commands_change_count():
    assert selected(Ledger()) == {"sum", "booked"}


def test_the_bytes_of_a_snapshot_that_the_class_writes_do_not_count():
    assert not selected(Pickled())


@pytest.mark.parametrize("kind", [Counter, Locks, Queue])
def test_the_state_of_a_built_in_machine_counts(kind):
    assert selected(kind())


def test_a_built_in_machine_does_not_count_with_an_attribute_that_no_command_uses():
    class Named(Counter):
        def __init__(self):
            super().__init__()
            self.host = "a"

    class Renamed(Named):
        @command
        def rename(self, host):
            self.host = host

    assert not selected(Named())
    assert selected(Renamed())


def test_each_table_of_a_database_counts():
    assert selected(Database(), ["items"]) == {"items"}
