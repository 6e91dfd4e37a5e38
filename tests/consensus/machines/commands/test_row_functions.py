"""How row migrations are declared, and what they make of a table."""

import decimal
import itertools
from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from consensus import Entry, MethodMachine, Table, command, migration
from consensus.codec.table import rowtree
from consensus.codec.table.mapping import encoded_rows
from consensus.errors import Stopped
from consensus.machines.adapter import adapter_of
from consensus.machines.commands.versions import Versions
from consensus.runtime.releases import NEWEST_RELEASE


class Base(MethodMachine):
    def __init__(self):
        self.one = self.alias = Table()
        self.two = Table()
        self.plain = {}

    @command
    def fill(self) -> None:
        for key in range(3):
            self.one[key] = {"price": decimal.Decimal(1), "inner": Table({key: [key]})}
            self.two[key, "x"] = key


def declare(**members: Any):
    return type("Shop", (Base,), members | {"__module__": __name__}, version=2)


def rows(attribute, convert=None):
    def function(key, row):
        return convert(key, row) if convert else row

    return staticmethod(migration(2, rows=attribute)(function))


def migrated(kind):
    """Return a filled machine after the attempt to activate version 2, and its problem."""
    adapter = adapter_of(machine := kind())
    adapter.versions.active = 1
    calls = kind.encode("fill"), adapter.versions.pending_command(is_new=False)
    adapter.apply_batch([Entry(1, index, 0, call) for index, call in enumerate(calls, 1)])
    return machine, adapter.versions.problem()


def stored_bytes(machine):
    return b"".join(machine.snapshot().chunks())


@pytest.mark.parametrize(
    "member",
    [
        lambda key, row: row,
        lambda self, key, row: row,
        classmethod(lambda cls, row: row),
        staticmethod(lambda row: row),
        staticmethod(lambda self, row: row),
        staticmethod(lambda key, *, row: row),
        staticmethod(lambda key, *row: row),
        staticmethod(lambda key, row, more=1: row),
        staticmethod(lambda key, row: (yield row)),
    ],
)
def test_another_signature_is_rejected(member):
    with pytest.raises(TypeError, match=r"@staticmethod of the form def convert\(key, row\)"):
        declare(convert=migration(2, rows="one")(member))


@pytest.mark.parametrize(("outer", "inner"), [("one", "two"), ("one", None), (None, "one")])
def test_stacked_decorators_are_rejected(outer, inner):
    for member in (
        staticmethod(migration(2, rows=inner)(lambda key, row: row)),
        migration(2, rows=inner)(staticmethod(lambda key, row: row)),
    ):
        with pytest.raises(TypeError, match="only one @migration"):
            migration(2, rows=outer)(member)


def test_wrong_declarations_are_rejected():
    general = migration(2)(lambda self: None)
    for first, second in (rows("one"), rows("one")), (general, rows("one")), (rows("one"), general):
        with pytest.raises(TypeError, match="first and second both migrate to version 2"):
            declare(first=first, second=second)
    with pytest.raises(TypeError, match="must name its table"):
        declare(convert=staticmethod(migration(2)(lambda key, row: row)))
    for attribute in "", ["one"], "self.one":
        with pytest.raises(TypeError, match="must name one attribute"):
            migration(2, rows=attribute)


def test_returning_the_key_with_a_record_changes_nothing():
    machine, problem = migrated(declare(convert=rows("one", lambda key, row: (key, row))))
    assert "Return only the row" in problem
    assert type(machine.one[0]) is dict


def test_several_tables_get_the_bytes_of_the_loop():
    def nested(key, row):
        shared = row["inner"][key]
        row["inner"][9] = [shared, shared]
        return row | {
            "new": Table({1: [shared, shared]}),
            "found": len(Table({1: {"n": key}}).where(n=1)),
        }

    def scalar(key, row):
        return key[0] * row

    def loop(self):
        for table, convert in (self.one, nested), (self.two, scalar):
            for key, row in table.items():
                table[key] = convert(key, row)

    machine, problem = migrated(declare(first=rows("one", nested), second=rows("two", scalar)))
    assert not problem and machine.one is machine.alias
    assert stored_bytes(machine) == stored_bytes(migrated(declare(loop=migration(2)(loop)))[0])


@pytest.mark.parametrize(
    ("second", "cause"),
    [
        (
            rows("two", lambda key, row: 1 // (2 - row)),
            "Shop.two to version 2 has failed with Zero",
        ),
        (rows("alias"), "Shop.alias, which another function converts"),
        (rows("plain"), "Shop.plain is not a Table"),
        (rows("missing"), "Shop.missing is not a Table"),
    ],
)
def test_a_failure_changes_no_table(second, cause):
    machine, problem = migrated(declare(first=rows("one", lambda key, row: 0), second=second))
    assert cause in problem
    assert stored_bytes(machine) == stored_bytes(migrated(declare())[0])


def test_a_setting_of_one_row_reaches_no_other_row():
    def convert(key, row):
        precision, decimal.getcontext().prec = decimal.getcontext().prec, 3
        return precision

    machine, _ = migrated(declare(convert=rows("one", convert)))
    assert list(machine.one.values()) == [28, 28, 28]


def test_the_fingerprint_has_the_stored_name_of_the_table():
    def code(attribute, **members):
        return Versions(declare(convert=rows(attribute), **members)).code(2)

    renamed = {"__renamed_fields__": {"first": "one"}}
    assert code("one") != code("first") == code("one", **renamed) == code("first", **renamed)
    machine, _ = migrated(declare(convert=rows("first", lambda key, row: 0), **renamed))
    assert list(machine.one.values()) == [0, 0, 0]


def test_stop_iteration_is_reported_like_any_other_error():
    _, problem = migrated(declare(convert=rows("one", lambda key, row: next(iter(())))))
    assert f"Shop.one to version 2 has failed with StopIteration at {__file__}" in problem


def test_a_row_function_cannot_call_a_proxy(replica_group):
    proxy = replica_group(Calculator, size=1).proxy(Calculator)
    _, problem = migrated(declare(convert=rows("two", lambda key, row: proxy.add(1))))
    assert proxy.add(0) == 0
    assert "RuntimeError" in problem


def test_rows_that_were_prepared_before_the_activation_of_a_release_are_not_converted_again():
    converted = []
    kind = declare(convert=rows("one", lambda key, row: converted.append(key) or row))
    (step,) = Versions(kind)._migrations[2]
    content = encoded_rows(Table({1: 1}), step.codec)
    for release in (0, 12), (0, 13):
        step.prepare(content, release, lambda: None)
        assert converted == [1, 1]  # a preparation converts each row twice


def test_an_abandoned_conversion_keeps_no_rows():
    def check_abandoned():
        if len(converted) == 2:
            raise Stopped("abandoned")

    converted = []
    kind = declare(convert=rows("one", lambda key, row: converted.append(key) or row))
    (step,) = Versions(kind)._migrations[2]
    with pytest.raises(Stopped):
        step.prepare(encoded_rows(Table({1: 1}), step.codec), NEWEST_RELEASE, check_abandoned)
    assert step._prepared is None


class Calculator(MethodMachine):
    def __init__(self):
        self.total = 0

    @command(atomic=True)
    def add(self, amount):
        self.total += amount
        return self.total


class Indexed(MethodMachine):
    def __init__(self):
        self.one = Table(indexes=["n"])

    @command
    def put(self, key, n):
        self.one.pop(key, None)
        if n:
            self.one[key] = {"n": n}


class ReadingFirst(Indexed):
    def apply(self, entry):
        self.one.get(1)
        return super().apply(entry)


RATES = Table({n: [10 * n] for n in range(4)})
CONVERSIONS = {
    "some rows": lambda key, row: row if row["n"] == 2 else {"n": -row["n"], "key": repr(key)},
    "constant table": lambda key, row: {"n": RATES[row["n"]][0]},
    "helper machine": lambda key, row: {"n": Calculator().add(row["n"] + 1)},
}
KEYS = st.sampled_from([1, 1.0, decimal.Decimal("1.00"), 2, 3, "a", (1, "a"), (1.0, "a")])
PUTS = st.lists(st.tuples(KEYS, st.integers(0, 3)), max_size=6)


@pytest.mark.parametrize("base", [Indexed, ReadingFirst])
@pytest.mark.parametrize("name", CONVERSIONS)
def test_any_history_of_preparations_gives_the_result_of_the_loop(base, name):
    convert = CONVERSIONS[name]

    class WithRows(base, version=2):
        step = rows("one", convert)

    class WithLoop(base, version=2):
        @migration(2)
        def step(self):
            for key, row in self.one.items():
                self.one[key] = convert(key, row)

    def result(kind, rounds):
        adapter, indexes = adapter_of(machine := kind()), itertools.count(1)
        versions = adapter.versions
        versions.active = 1
        for puts in rounds:
            for step in versions._row_migrations():
                step.prepare(encoded_rows(machine.one, step.codec), NEWEST_RELEASE, lambda: None)
            for key, n in puts:
                adapter.apply_batch([Entry(1, next(indexes), 0, kind.encode("put", key=key, n=n))])
        adapter.apply_batch([Entry(1, next(indexes), 0, versions.pending_command(is_new=False))])
        assert versions.active == 2, versions.problem()
        digest = machine.one._rows.digest
        return stored_bytes(machine), digest, repr(list(machine.one.order_by("n")))

    @settings(max_examples=25, deadline=None)
    @given(st.lists(PUTS, max_size=3))
    @example([[(1, 1), (2, 2)], [(1.0, 1)]])
    def check(rounds):
        assert result(WithRows, rounds) == result(WithLoop, rounds)

    check()


CONTENTS = st.dictionaries(st.tuples(st.integers(0, 12)), st.sampled_from("ab"))


@given(CONTENTS, CONTENTS)
def test_the_changes_between_two_trees(old, new):
    trees = [
        rowtree.of_nodes(rowtree.nodes_of(0, sorted(it), [it[key] for key in sorted(it)]))
        for it in (old, new)
    ]
    changed, deleted = rowtree.changes(*trees)
    assert list(changed.items()) == sorted(new.items() - old.items())
    assert deleted == sorted(old.keys() - new.keys())
