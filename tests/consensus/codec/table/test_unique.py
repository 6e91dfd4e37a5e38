"""Unique constraints in commands and in unit tests, and ``one`` and ``first`` of views."""

import contextlib
import copy
import random
import sqlite3
from dataclasses import astuple, dataclass
from typing import Any

import pytest

from consensus import MethodMachine, Refused, Table, UniqueViolation, command, context, query
from consensus.errors import UncertainError
from consensus.machines.outcomes.results import raise_error
from consensus.statemachine import GroupTime, Position
from statemachines import Database
from tests.consensus.codec.tables import apply, built, saved
from tests.counting import lines_of


@dataclass
class User:
    email: Any = None
    team: Any = None
    number: Any = None


UNIQUE = ["email", ("team", "number")]


class Users(MethodMachine):
    """Runs the source code that it is given, so that each test shows its whole command."""

    users: Table[int, User]

    def __init__(self):
        self.users = Table(unique=UNIQUE)
        self.other = Table()
        self.count = 0

    def _run(self, source):
        self.count += 1
        exec(source, globals() | {"self": self, "users": self.users})

    @command
    def run(self, source):
        self._run(source)

    @command(atomic=False)
    def keep(self, source):
        self._run(source)

    @query
    def emails(self):
        return {key: user.email for key, user in self.users.items()}


def filled():
    machine = Users()
    machine.run("users[1], users[2] = User('ann'), User('bob')")
    return machine


def restored():
    """The table has neither the declaration nor an index."""
    machine = Users()
    machine.restore(saved(filled()))
    assert not built(machine.users)
    return machine


def as_member(machine, method, source):
    raise_error(apply(machine, method, source=source), Users._raftyard_methods)


def directly(machine, method, source):
    getattr(machine, method)(source)


@pytest.fixture(params=[filled, restored, lambda: copy.deepcopy(restored())])
def machine(request):
    return request.param()


@pytest.fixture(params=[as_member, directly])
def call(request, machine):
    return lambda source, method="run": request.param(machine, method, source)


@pytest.mark.parametrize("method", ["run", "keep"])
@pytest.mark.parametrize(
    "source",
    [
        "users[1].email = 'bob'",
        "users[3] = user = User('eve'); user.email = 'bob'",
        "users[1].email = 'eve'; users[3] = User('eve')",
        "self.run('users[1].email = \"bob\"')",
        "self.users = Table({1: User('x'), 2: User('x')})",
        "self.other.update({1: User('x'), 2: User('x')})\n"
        "self.users, self.other = self.other, self.users",
        "self.users = users.copy(); self.users[1].email = 'bob'",
    ],
)
def test_a_duplicate_at_the_end_undoes_the_command(machine, call, source, method):
    before = saved(machine)
    with pytest.raises(UniqueViolation) as raised:
        call(source, method)
    assert str(raised.value) == "two rows of users would have the same email"
    assert raised.value.fields == ("email",)
    assert saved(machine) == before


@pytest.mark.parametrize(
    "source",
    [
        "users[3] = User('ann')",
        "users[2] = User('ann')",
        "users[3] = users[1]",
        "users[1], users[2] = users[2], users[1]",
        "users.update({3: User('eve'), 4: User('eve')})",
        "users.setdefault(3, User('bob'))",
        "users[3] = User(None, 'red', 1); users[4] = User(None, 'red', 1.0)",
        "users.clear(); users[3] = User('eve'); users[4] = User('eve')",
        "self.users = Table(); self.users[1] = User('x'); self.users[2] = User('x')",
        "Table({1: User('x'), 2: User('x')}, unique=['email'])",
    ],
)
def test_an_assignment_fails_immediately_and_has_no_effect(machine, call, source):
    call(f"with pytest.raises(UniqueViolation):\n    {source}")
    emails = [email for email in machine.emails().values() if email]
    assert len(emails) == len(set(emails))


@pytest.mark.parametrize(
    ("source", "emails"),
    [
        ("a, b = users[1], users[2]; a.email, b.email = b.email, a.email", {1: "bob", 2: "ann"}),
        ("users[1], users[2] = users.pop(2), users.pop(1)", {1: "bob", 2: "ann"}),
        ("users[1].email = None; users[3] = User('ann')", {1: None, 2: "bob", 3: "ann"}),
        ("users[1] = users[1]; users[2] = User('bob')", {1: "ann", 2: "bob"}),
        ("users[3] = users.pop(1)", {2: "bob", 3: "ann"}),
        ("users[1] = User(None, 'red'); users[2] = User(None, 'red')", {1: None, 2: None}),
        ("self.run('users[1].email = \"bob\"'); del users[2]", {1: "bob"}),
        ("self.users = Table({5: User('x')}, unique=['email'])", {5: "x"}),
        ("self.other, self.users = users, Table(); users[3] = User('ann')", {}),
        ("self.other = users.copy(); self.other[3] = User('ann')", {1: "ann", 2: "bob"}),
    ],
)
def test_what_is_allowed(machine, call, source, emails):
    call(source)
    assert machine.emails() == emails


def test_the_constraint_stays_with_the_attribute(call):
    call("self.other, self.users = users, Table({1: User('x')})")
    call("self.other[3] = User('ann')")
    with pytest.raises(UniqueViolation):
        call("users[2] = User('x')")


def test_an_inner_command_that_fails_gives_its_values_back(machine, call):
    inner = "del users[1]; users[3] = User('ann'); users[4] = User('eve'); users[5] = User('bob')"
    call(
        f"with pytest.raises(UniqueViolation): self.run({inner!r})\n"
        "with pytest.raises(UniqueViolation): users[6] = User('ann')\n"
        "users[7] = User('eve')"
    )
    assert machine.emails() == {1: "ann", 2: "bob", 7: "eve"}


def test_a_command_without_undo_keeps_only_valid_changes(machine, call):
    with pytest.raises(UniqueViolation):
        call("users[3] = User('eve'); users[4] = User('eve')", "keep")
    with pytest.raises(Refused, match="half-way"):
        call("users[1].email = 'bob'; raise Refused('half-way')", "keep")
    assert (machine.emails(), machine.count) == ({1: "ann", 2: "bob", 3: "eve"}, 2)
    with pytest.raises(Refused, match="half-way"):
        call("users[1].email = 'zoe'; raise Refused('half-way')", "keep")
    assert (machine.emails(), machine.count) == ({1: "zoe", 2: "bob", 3: "eve"}, 3)


@pytest.mark.parametrize("method", ["run", "keep"])
@pytest.mark.parametrize("error", [MemoryError, UncertainError])
@pytest.mark.parametrize("email", ["'bob'", "['bob']", "(each for each in ())"])
def test_an_invalid_row_does_not_hide_a_failure_of_one_member(method, error, email):
    """The other members complete the command, so this one must not return a result."""
    machine = filled()
    before = saved(machine)
    with pytest.raises(error):
        apply(machine, method, source=f"users[1].email = {email}; raise {error.__name__}")
    assert saved(machine) == before


def test_a_violation_discards_events():
    with context.testing() as test, pytest.raises(UniqueViolation):
        filled().run("context.emit(1); users[1].email = 'bob'")
    assert test.events == []


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ("users[3] = User(['secret'])", "email of users must be unique"),
        ("users[1].email = ['secret']", "email of users must be unique"),
        ("self.users = Table({1: User(float('nan'))})", "email of users must be unique"),
        ("self.users = dict(users)", "must be a Table"),
        ("self.other = Table(unique=['email'])", "a restart would end the constraint"),
        ("self.users = Table(unique=['team'])", "a restart would end the constraint"),
        ("self.other[1] = [Table(unique=['email'])]", "a restart would end the constraint"),
        ("Table(unique='email')", "unique must be a list"),
    ],
)
def test_what_cannot_be_enforced_fails_the_command(machine, call, source, message):
    before = saved(machine)
    with pytest.raises(TypeError, match=message) as raised:
        call(source)
    assert "secret" not in str(raised.value)
    assert saved(machine) == before


def test_a_misspelled_field_does_not_exempt_every_row():
    class Misspelled(Users):
        def __init__(self):
            super().__init__()
            self.users = Table(unique=["emial"])

    with pytest.raises(TypeError, match="emial"):
        Misspelled().run("users[1] = User('ann')")


def test_a_member_does_not_start_with_a_constraint_that_it_cannot_keep():
    class Nested(MethodMachine):
        def __init__(self):
            self.shops = {"a": Table(unique=["email"])}

    class OnDisk(Database):
        def __init__(self):
            super().__init__()
            self.users = Table(unique=["email"])

    class OwnPosition(Users):  # its group never activates a release
        def position(self):
            return Position()

    on_disk = "only in an in-memory"
    for kind, message in (Nested, "a restart would end"), (OnDisk, on_disk), (OwnPosition, on_disk):
        with pytest.raises(TypeError, match=message):
            kind()._raftyard_adapter.check_state()


def test_a_constructor_can_call_a_command():
    class Seeded(Users):
        def __init__(self):
            super().__init__()
            self.run("users[1] = User('ann')")
            self.later = Table(unique=["email"])

    with pytest.raises(UniqueViolation, match="later"):
        Seeded().run("self.later.update({1: User('x'), 2: User('x')})")


@pytest.mark.parametrize("create", [filled, restored])
def test_an_assignment_outside_a_command_is_checked(create):
    machine = create()
    if create is restored:
        machine.run("len(users)")  # until then, only a command can change a restored table
    with pytest.raises(UniqueViolation):
        machine.users[3] = User("ann")


def test_a_table_without_a_machine():
    table = Table({1: {"owner": {"name": ("a", 1)}}}, unique=["owner.name"])
    table[2] = {"owner": {"name": ("a", 2)}}
    with pytest.raises(UniqueViolation, match=r"same owner\.name$"):
        table[3] = {"owner": {"name": ("a", 1)}}
    assert list(table) == [1, 2]


def test_nothing_changes_before_the_activation():
    machine = filled()
    machine._raftyard_adapter.time = time = GroupTime(release=(0, 12))
    as_member(machine, "run", "users[3] = User('ann'); users[2].email = 'ann'")
    with pytest.raises(AttributeError, match=r"only with Raftyard 0\.13"):
        as_member(machine, "run", "users.where(email='ann').first()")

    time.release = (0, 13)  # the duplicates stay usable, but get no company
    as_member(machine, "run", "users[1].team = 'red'; users[2] = User('ann', 'blue')")
    for source in "users[4] = User('ann')", "users[4] = User(); users[4].email = 'ann'":
        with pytest.raises(UniqueViolation):
            as_member(machine, "run", source)


def test_an_import_that_holds_its_rows_takes_linear_work():
    def work(count):
        source = f"users.update({{number: User(number) for number in range({count})}})"
        return lines_of(Users().run, source)

    assert work(400) < 5 * work(100)


def test_one_and_first():
    machine = filled()
    machine.run("users.where(email='ann').one().team = users.order_by('-email').first().email")
    users = machine.users
    assert users.where(email="ann").one() == User("ann", "bob")
    assert users.where(email="eve").first() is None
    with pytest.raises(KeyError, match="no row"):
        users.where(email="eve").one()
    with pytest.raises(ValueError, match="several rows"):
        users.where(number=None).one()


VALUES = None, 1, 1.0, True, 2, "1", "a", "A", b"a"
UPSERT = (
    "INSERT INTO users VALUES (?, ?, ?, ?) ON CONFLICT (key) DO UPDATE "
    "SET email = excluded.email, team = excluded.team, number = excluded.number"
)


class Replayer(Users):
    """Runs steps as SQLite does in ``sqlite_outcomes``, and returns which of them have failed."""

    @command
    def steps(self, steps, fails):
        outcomes = []
        for key, row in steps:
            try:
                if key is None:
                    self.steps(*row)
                elif row is None:
                    self.users.pop(key, None)
                else:
                    self.users[key] = User(*row)
            except Refused:
                outcomes.append(False)
            else:
                outcomes.append(True)
        if fails:
            raise Refused("undone")
        return outcomes


def sqlite_outcomes(database, steps, fails):
    database.execute("SAVEPOINT command")
    outcomes = []
    for key, row in steps:
        outcomes.append(False)
        with contextlib.suppress(sqlite3.IntegrityError):
            if key is None:
                outcomes[-1] = sqlite_outcomes(database, *row) is not None
                continue
            if row is None:
                database.execute("DELETE FROM users WHERE key = ?", [key])
            else:
                database.execute(UPSERT, [key, *row])
            outcomes[-1] = True
    if fails:
        database.execute("ROLLBACK TO command")
    database.execute("RELEASE command")
    return None if fails else outcomes


def random_command(rng, depth=0):
    def step():
        if depth < 2 and rng.random() < 0.2:
            return None, random_command(rng, depth + 1)
        row = rng.choice(VALUES), rng.choice(VALUES[:5]), rng.choice(VALUES[:5])
        return rng.randrange(6), row if rng.random() < 0.8 else None

    return [step() for _ in range(rng.randrange(1, 8))], rng.random() < 0.3


@pytest.mark.slow_variants
@pytest.mark.parametrize("seed", range(8))
def test_generated_assignments_agree_with_sqlite(seed):
    rng, machine, seen = random.Random(seed), Replayer(), set()
    with contextlib.closing(sqlite3.connect(":memory:", isolation_level=None)) as database:
        database.execute(
            "CREATE TABLE users (key PRIMARY KEY, email UNIQUE, team, number, "
            "UNIQUE (team, number))"
        )
        for _ in range(200):
            if rng.random() < 0.1:
                data, machine = saved(machine), Replayer()
                machine.restore(data)
            steps, fails = random_command(rng)
            outcomes = None
            with contextlib.suppress(Refused):
                outcomes = machine.steps(steps, fails)
            assert outcomes == sqlite_outcomes(database, steps, fails)
            rows = [(key, *astuple(user)) for key, user in machine.users.items()]
            assert rows == database.execute("SELECT * FROM users ORDER BY key").fetchall()
            seen.update(outcomes or ())
    assert seen == {True, False}


@pytest.mark.parametrize("seed", range(2))
def test_generated_changes_in_place_fail_if_sqlite_rejects_their_result(seed):
    rng, machine, failures = random.Random(seed), Users(), 0
    machine.run("users.update({key: User() for key in range(5)})")
    for _ in range(100):
        before = machine.emails()
        changes = [(rng.randrange(5), rng.choice(VALUES)) for _ in range(3)]
        expected = before | dict(changes)
        with contextlib.closing(sqlite3.connect(":memory:")) as database:
            database.execute("CREATE TABLE users (key, email UNIQUE)")
            try:
                database.executemany("INSERT INTO users VALUES (?, ?)", expected.items())
            except sqlite3.IntegrityError:
                expected, failures = before, failures + 1
        with contextlib.suppress(UniqueViolation):
            machine.run(f"for key, email in {changes}: users[key].email = email")
        assert machine.emails() == expected
    assert 0 < failures < 100
