"""A command that alternates between lookups and inserts: its results and its work."""

from dataclasses import dataclass, field
from typing import NamedTuple

import pytest

from consensus import MethodMachine, Refused, Table, command
from consensus.codec.table import overlay
from consensus.machines.commands import iterated
from consensus.machines.signatures.encoding import Call
from tests.consensus.codec.tables import apply
from tests.counting import lines_of

SIZE = 1000


@dataclass
class Team:
    name: str = "red"


@dataclass
class User:
    email: str
    team: Team = field(default_factory=Team)


class Pair(NamedTuple):
    email: str
    number: int


class Users(MethodMachine):
    def __init__(self) -> None:
        self.users: Table[int, User | Pair | dict] = Table(indexes=["email"])

    def add(self, user, email):
        if self.users.where(email=email):
            raise Refused("this address exists")
        self.users[len(self.users)] = user

    @command
    def from_list(self, users: list[User]) -> int:
        if not users:
            return 0
        for user in users:
            user.email = user.email.lower()
        for user in users:
            self.add(user, user.email)
        return len(users)

    @command
    def from_dict(self, users: dict[str, dict]) -> int:
        for email, user in users.items():
            self.add(user, email)
        return len(users)

    @command
    def from_pairs(self, users: int) -> int:
        pairs = [Pair(str(number), number) for number in range(users)]
        for pair in pairs:
            self.add(pair, pair.email)
        return len(pairs)

    @command
    def into_team(self, users: int) -> int:
        team = Team()
        for number in range(users):
            assert len(self.users.where(team__name="red")) == number
            self.users[number] = User(str(number), team)
        team.name = "blue"
        return len(self.users.where(team__name="blue"))

    @command
    def change_earlier(self, users: list[User]) -> list[int]:
        for user in users:
            self.add(user, user.email)
        users[3].email = "changed"
        return list(self.users.where(email="changed"))

    @command
    def change_kept(self, users: list[User]) -> list[int]:
        for number, user in enumerate(users):
            self.add(user, user.email)
            if number == 3:
                team = user.team
            len(self.users.where(team__name="red"))
        team.name = "blue"
        return list(self.users.where(team__name="blue"))


def users(count=SIZE):
    return [User(str(number)) for number in range(count)]


@pytest.mark.slow_variants
@pytest.mark.parametrize(
    ("method", "argument"),
    [
        ("from_list", users()),
        ("from_dict", {str(number): {"email": str(number)} for number in range(SIZE)}),
        ("from_pairs", SIZE),
        ("into_team", SIZE),
    ],
    ids=["list", "dict", "named tuples", "shared object"],
)
def test_an_import_probes_few_rows_in_each_lookup(method, argument, monkeypatch, caplog):
    monkeypatch.setattr(overlay, "SLOW_PROBES", 100 * SIZE)  # all rows would be 500 * SIZE
    assert apply(Users(), method, users=argument) == SIZE
    assert "is slow" not in caplog.text


def test_rows_that_share_an_object_are_not_read_again_and_again():
    assert lines_of(Users().into_team, 200) < 5 * lines_of(Users().into_team, 50)


@pytest.mark.parametrize("method", ["change_earlier", "change_kept"])
def test_a_lookup_sees_a_late_change_of_an_argument(method):
    assert apply(Users(), method, users=users(iterated.ITEMS_MIN)) == [3]


def test_the_items_of_an_argument_keep_distinct_ids():
    class Distinct(MethodMachine):
        @command
        def count(self, users: list[User]) -> int:
            ids = {id(user) for user in users}
            others = [User("") for _ in range(SIZE)]
            return len(ids.union(map(id, others)))

    assert apply(Distinct(), "count", users=users()) == 2 * SIZE


def released(source, value):
    """Return whether the argument of a function is replaced, after comparing its results."""
    names = {}
    exec("def function(rows, other=0):\n    " + source.replace("\n", "\n    "), names)
    arguments = {"rows": value.copy()}
    iterated.release_items(Users, names["function"], arguments, Call("function", arguments))
    assert names["function"](**arguments) == names["function"](value)
    return type(arguments["rows"]) is not type(value)


NUMBERS = list(range(iterated.ITEMS_MIN))


@pytest.mark.parametrize(
    "source",
    [
        "return [row for row in rows], [-row for row in rows], len(rows)",
        "if rows:\n    return list(enumerate(rows, 1))",
        "one, two = enumerate(rows), enumerate(rows)\nnext(two)\nreturn list(zip(one, two))",
        "try:\n    1 / other\nexcept Exception:\n    pass\nfor row in rows:\n    return row",
        "total = 0\nfor row in rows:\n    total += row / len(rows)\nreturn total",
    ],
)
@pytest.mark.parametrize("value", [NUMBERS, dict.fromkeys(NUMBERS)], ids=["list", "dict"])
def test_an_argument_that_is_only_iterated_is_released(source, value):
    assert released(source, value)


def test_the_values_of_a_dictionary_are_released():
    assert released("return [row for row in rows.values()]", dict(enumerate(NUMBERS, 5)))


@pytest.mark.parametrize(
    "source",
    [
        "return rows",
        "return rows or other",
        "return rows[0]",
        "return str(rows), other",
        "return max((rows, [other]), key=len)",
        "return (str if other == 0 else len)(rows)",
        "len = str\nreturn len(rows)",
        "return (lambda: [row for row in rows])()",
        "return locals()['rows']",
        "return [row for _ in range(2) for row in rows]",
        "for _ in range(2):\n    for row in rows:\n        other += row\nreturn other",
        "while True:\n    try:\n        for row in rows:\n            return row / other\n"
        "    except ZeroDivisionError:\n        other = 1",
        "for row in rows:\n    if row == 3:\n        rows.append(-1)\nreturn row",
    ],
)
def test_an_argument_with_any_other_use_stays(source):
    assert not released(source, NUMBERS.copy())


def test_a_list_that_two_arguments_share_stays():
    def function(rows, same):
        return [same.pop() for _ in rows]

    arguments = dict.fromkeys(["rows", "same"], NUMBERS.copy())
    iterated.release_items(Users, function, arguments, Call("function", {}))
    assert arguments["rows"] is arguments["same"]
