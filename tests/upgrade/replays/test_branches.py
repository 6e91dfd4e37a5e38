"""Old results that the log of a single member cannot show, because they need a vote, a mixed group,
a snapshot or a changed program. Each test states what happens before its behaviour's activation.
"""

import contextlib
import functools
import importlib
import sqlite3
import sys
from fractions import Fraction

import pydantic
import pydantic_core
import pytest

from consensus import Entry, MethodMachine, Node, Table, command, migration
from consensus.codec import ValueCodec
from consensus.codec.corrections import as_release
from consensus.codec.kinds.forms import standard_form
from consensus.codec.table.rows import Rows
from consensus.deployment.versions.activation import HEADER, HEADER_KIND
from consensus.engines.local import LocalEngine
from consensus.machines.adapter import adapter_of
from consensus.machines.outcomes.exceptions import hidden_failure
from consensus.machines.outcomes.results import failure_result, is_failure
from consensus.machines.router import Router
from consensus.machines.signatures.encoding import encode_call
from consensus.machines.state.stored_rows import classes_to_decode
from consensus.machines.timers.pending import change_text
from consensus.problems import Code
from consensus.services.time.schedule import Schedule
from consensus.statemachine import GroupTime, run_steps
from statemachines.sqlite import Database
from statemachines.sqlite.protocol import Counters, Statement
from tests.statemachines.sqlite.members import Driver
from tests.upgrade.models_program import Ticket, Tickets


def apply(machine, release, call):
    adapter_of(machine).time.release = release
    return machine.apply(Entry(1, 1, 0, call))


@pytest.fixture
def database(tmp_path):
    driver = Driver(tmp_path / "database")
    with contextlib.closing(driver.machine):
        driver.execute("CREATE TABLE t (a)")
        yield driver


async def test_an_early_snapshot_without_slots_causes_a_warning():
    class Till(MethodMachine):
        __slots__ = ("cash",)

        def __init__(self):
            self.cash = 0

    async with Node(till := Till(), LocalEngine()) as node:
        till.restore(b"{}")
        assert Code.SLOTS_MISSING in [each.code for each in node.status().problems]


def test_an_error_that_a_library_replaces_starts_no_vote():
    class Caller(MethodMachine):
        @command
        def votes(self):
            return hidden_failure(MemoryError(), Database, "a function") is not None

    assert [apply(Caller(), each, Caller.encode("votes")) for each in ((0, 3), (0, 4))] == [0, 1]


def schedule_with_periodic_timer(release):
    schedule = Schedule(Router(), GroupTime(release=release))
    call = encode_call("tick", {}).decode()
    schedule.apply_changes("", 1, [change_text("key", call, False, 5, 1000, 5, "")])
    return schedule


def test_a_vote_compares_the_number_of_changes_of_timers():
    """A replay must reproduce the effect that the logged votes name."""
    assert schedule_with_periodic_timer((0, 3)).effect("") == 1


def test_a_failed_timer_ends():
    """Release 0.12 must also be able to read the snapshot, so the timer has nine fields."""
    for release, kept in ((0, 12), 0), ((0, 13), 1):
        schedule = Schedule(Router(), GroupTime(release=release))
        schedule.current_name = lambda name: "Bell"
        schedule.apply_changes("Bell", 1, [change_text("k", '{"method":"m"}', False, 5, 0, 5, "")])
        assert schedule.take(Entry(1, 2, 5, encode_call("run", {"machine": "Bell", "key": "k"})))
        schedule.note_results([2], [failure_result(KeyError())])
        assert len(schedule.timers["Bell"].pending) == kept
        listed = [each.stored_fields()[0][2] for each in schedule.failing_timers()]
        assert list(map(len, listed)) == [9] * (1 - kept)


def test_a_skipped_run_ends_a_periodic_timer():
    for release, next_ms in ((0, 3), None), ((0, 4), 1005):
        schedule = schedule_with_periodic_timer(release)
        assert schedule.take(Entry(1, 2, 5, encode_call("run", {"machine": "", "timer": 1})))
        schedule.command_failed(2, is_skipped=True)
        assert schedule.next_ms() == next_ms


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_python_binds_a_sequence_to_named_parameters(database):
    adapter_of(database.machine).time.release = 0, 3
    arguments = {"sql": "INSERT INTO t VALUES (?) RETURNING :a", "parameters": [1, 2]}
    (outcome,) = database.apply([("execute_json", arguments)])
    assert isinstance(outcome, sqlite3.ProgrammingError)


def test_the_counters_of_a_logged_statement_are_ignored(database):
    statement = Statement("INSERT INTO t VALUES (last_insert_rowid())", counters=Counters(7, 0, 0))
    arguments = {"ticket": None, "statement": statement.encode(), "foreign_keys": None}
    for release in (0, 4), (0, 5):
        adapter_of(database.machine).time.release = release
        database.apply([("transaction_autocommit", arguments | {"types": False})])
    assert database.execute("SELECT a FROM t") == [(0,), (7,)]


def test_a_stored_model_gets_no_private_default():
    codec, ticket = Tickets._raftyard_methods.codec, Ticket()
    del ticket._uses
    with as_release((0, 4)):
        text = codec.dumps(ticket)
    assert codec.loads(text)._uses == 0


async def test_the_activation_completes_the_models_in_memory():
    async with Node(tickets := Tickets(), LocalEngine()) as node:
        calls = [node.prepare_command(Tickets.encode(name, key="a")) for name in ("issue", "look")]
        for index, (minor, call) in enumerate(zip((4, 5), calls, strict=True), 1):
            entry = Entry(1, index, 0, HEADER.pack(HEADER_KIND, 0, minor) + call)
            run_steps(node.group.machine.apply_steps([entry]))
        assert tickets.seen == [[0, 0]]


def test_a_url_of_pydantic_core_cannot_be_stored(monkeypatch, request):
    standard_form.cache_clear()
    request.addfinalizer(standard_form.cache_clear)
    monkeypatch.setattr(pydantic, "AnyUrl", pydantic_core.Url)  # as in pydantic 2.9
    with as_release((0, 5)), pytest.raises(TypeError, match="cannot be replicated"):
        ValueCodec().dumps(pydantic_core.Url("https://example.org"))


def converted_classes(writer):
    stored, own = ({"release": each, "classes": {"Größe": {}}} for each in (writer, "0.13.0"))
    return classes_to_decode(stored, own)


def test_rows_of_an_earlier_format_are_converted():
    assert converted_classes("0.6.0") is None


def test_rows_of_a_class_with_a_non_ascii_name_are_converted():
    assert converted_classes("0.7.0") == {"Größe"}


def test_a_row_migration_has_the_values_of_its_own_release():
    class Shares(MethodMachine, version=2):
        def __init__(self):
            self.rows = Table({1: 3})

        @staticmethod
        @migration(2, rows="rows")
        def invert(key, row):
            return Fraction(1, row)

    versions = adapter_of(shares := Shares()).versions
    versions.active = 1
    apply(shares, (0, 7), versions.pending_command(is_new=False))
    assert shares.rows[1] == Fraction(1, 3)


def test_a_wrapped_migration_that_release_0_8_overlooked_does_not_run():
    class Stock(MethodMachine, version=2):
        is_converted = False

        @functools.cache  # noqa: B019 (any decorator that returns an object)
        @migration(2)
        def convert(self):
            self.is_converted = True

    versions = adapter_of(stock := Stock()).versions
    versions.active = 1
    versions.activate(stock, 2, "source:none", 5, lambda: None)
    assert (versions.active, stock.is_converted) == (2, False)


INSTALLED = {
    "installed_items.py": "import dataclasses\n@dataclasses.dataclass\nclass Item: ...",
    "installed_shop.py": """
import installed_items
from consensus import MethodMachine, Table, command

class Shop(MethodMachine):
    def __init__(self):
        self.rows = Table()

    @command
    def add(self):
        self.rows[1] = installed_items.Item()
""",
    "shop-1.dist-info/RECORD": "installed_items.py,,\ninstalled_shop.py,,\n",
}


def test_a_class_of_another_installed_module_cannot_be_stored(tmp_path, monkeypatch, request):
    site = tmp_path / "site-packages"
    for name, text in INSTALLED.items():
        (site / name).parent.mkdir(parents=True, exist_ok=True)
        (site / name).write_text(text)
    monkeypatch.syspath_prepend(site)
    kind = importlib.import_module("installed_shop").Shop
    request.addfinalizer(lambda: [sys.modules.pop(f"installed_{it}") for it in ("shop", "items")])
    results = [apply(kind(), release, kind.encode("add")) for release in ((0, 9), (0, 10))]
    assert [*map(is_failure, results)] == [True, False]


def test_a_row_nests_as_deeply_as_in_release_0_5():
    row = [shared := [], shared]
    for _ in range(depth := 400):
        row = {"inner": row}
    row = [row, Fraction(1, 2)]
    (text,) = Rows().with_rows({(1, 1): (1, row)}, ValueCodec().for_rows(), True).groups()
    assert text.count("inner") == depth
