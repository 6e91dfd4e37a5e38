"""``raftyard check`` runs the new scripts and migrations on a copy of the data."""

import asyncio
import time
from functools import partial

import pytest

from consensus import MachineSet, MethodMachine, command, context, migration
from consensus.errors import IncompatibleProgram
from consensus.testing import ReplicaGroup, check_release
from tests.consensus.hosting.deployment.mails import CREATE, EDITED, mails

pytestmark = pytest.mark.slow

INDEX = "CREATE INDEX addresses ON mails (address)"
UNIQUE = "CREATE UNIQUE INDEX addresses ON mails (address)"


def prices(convert=None, label="v1"):
    class Prices(MethodMachine, label=label, version=2 if convert else 1):
        def __init__(self):
            self.prices = []

        @command
        def add(self, price):
            self.prices.append(price)

        if convert:

            @migration(2)
            def parse(self):
                self.prices = [convert(price) for price in self.prices]

    return Prices


@pytest.fixture(scope="module")
def backup(tmp_path_factory):
    path = tmp_path_factory.mktemp("trial") / "shop.backup"
    with ReplicaGroup(prices(), mails(CREATE), checking=False) as group:
        group.proxy(prices()).add("1.5")
        group.proxy(mails(CREATE)).add("ann@")
        group.proxy(mails(CREATE)).add("ann@")
        group.replicas["a"].backup(path)
    return path


def program(prices_class, mails_class):
    return MachineSet(Prices=prices_class(), Mails=mails_class())


def test_correct_migrations_pass_and_leave_the_callers_machines_unchanged(backup):
    machines = program(prices(float, "v2"), mails(CREATE, INDEX))

    async def check_in_coroutine():
        return check_release(machines, backup)

    assert check_release(machines, backup) == []
    assert asyncio.run(check_in_coroutine()) == []
    assert machines.machines["Prices"].prices == []


@pytest.mark.parametrize(
    ("convert", "mails_class", "cause"),
    [
        (int, mails(CREATE), "Prices to version 2 has failed with ValueError"),
        (float, mails(CREATE, UNIQUE), "UNIQUE constraint failed"),
        (None, mails(EDITED, version=2), "was edited"),
    ],
)
def test_a_switch_that_would_not_finish_is_refused(backup, convert, mails_class, cause):
    with pytest.raises(IncompatibleProgram, match=cause):
        check_release(program(prices(convert, "v2"), mails_class), backup)


@pytest.mark.parametrize(
    ("label", "scripts", "cause"),
    [
        ("v1", [CREATE, UNIQUE], "UNIQUE constraint failed"),
        ("v2", [EDITED], "was edited"),
        ("v2", [], "is missing SQL script 1"),
    ],
)
def test_a_problem_that_stops_no_commands_is_a_warning(backup, label, scripts, cause):
    warnings = check_release(program(prices(label=label), mails(*scripts)), backup)
    assert cause in " ".join(warnings)


def remember(template, price):
    template.append(price)
    return template


@pytest.mark.parametrize(
    ("converter", "difference"),
    [
        (lambda: partial(remember, []), "gives another value to Prices.prices."),
        (lambda: lambda _: time.time_ns(), "gives another value to Prices.prices."),
        (lambda: {"1.5": 1.5}.pop, "fails: the migration of Prices to version 2 has failed"),
    ],
    ids=["shared object", "clock", "used up"],
)
def test_a_second_run_that_differs_is_named(backup, converter, difference):
    (warning,) = check_release(program(prices(converter(), "v2"), mails(CREATE)), backup)
    assert f"a second run of the migrations on the same data {difference}" in warning


def test_both_runs_have_the_same_time_and_random_values(backup):
    results = []

    def convert(_):
        results.append((context.now(), context.random().random()))
        return results[-1]

    assert check_release(program(prices(convert, "v2"), mails(CREATE)), backup) == []
    assert len(results) == 2


def test_a_second_run_on_a_database_names_the_table(backup):
    counts = iter([1, 2])

    class Mails(mails(CREATE), version=2):
        @migration(2)
        def number(self):
            self.db.execute("UPDATE mails SET address = ?", [next(counts)])

    (warning,) = check_release(program(prices(label="v2"), Mails), backup)
    assert "another value to Mails.mails." in warning


def test_machines_can_be_added_and_removed(backup):
    machines = MachineSet(Mails=mails(CREATE, label="v2")(), Drafts=mails(CREATE, version=2)())
    warnings = check_release(machines, backup, skip_calls=["Prices"])
    assert "migration" not in " ".join(warnings)
    machines = MachineSet(Prices=prices(int, "v2")(), Drafts=mails(CREATE)())
    with pytest.raises(IncompatibleProgram, match="ValueError"):
        check_release(machines, backup, skip_calls=["Mails"])
