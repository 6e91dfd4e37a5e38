"""A row migration excuses only the rows of its own table from the compatibility check."""

import pytest

from consensus.hosting.deployment.compatibility import check_against
from consensus.testing import check_release
from tests.consensus.hosting.shop import declare
from tests.consensus.hosting.shop import member as member
from tests.consensus.hosting.shop import release as release

FIRST = (
    ("import MethodMachine", "import migration, MethodMachine"),
    ("class Shop", "class Card:\n    def __init__(self): self.number = 0\n\nclass Shop"),
    (
        "self.rows = Table()",
        "self.rows: Table[int, Person] = Table()\n"
        "        self.alias, self.cards = self.rows, Table({1: Card(), 2: Card()})\n"
        "        self.nested = {'rows': self.rows, 'shop': self}",
    ),
)
NEW_TYPE = "mail: str", "mail: bytes"
NEW_ATTRIBUTE = "self.number = 0", "self.number = self.limit = 0"
RENAMED_CLASS = ("class Card:", "class Pass:"), ("class Shop", "Card = Pass\nclass Shop")


@pytest.fixture
def second(member, release):
    def second(migration, *changes):
        version = "(MethodMachine)", '(MethodMachine, version=2, label="v2")'
        return release(*FIRST, declare(migration), version, *changes)

    shop = member(first := release(*FIRST))
    for key in range(3):
        shop.put(key, first.Person())
    shop.keep(first.Person())
    member.stop()
    return second


def of_rows(table):
    return f"convert = staticmethod(migration(2, rows={table!r})(lambda key, row: row))"


@pytest.mark.slow
def test_an_old_type_outside_the_migrated_rows_is_a_warning(member, second):
    for table, changes, expected in [
        ("cards", [NEW_ATTRIBUTE], ""),
        ("rows", [NEW_ATTRIBUTE], "lacks it (stored: 2 in"),
        ("rows", [NEW_ATTRIBUTE, *RENAMED_CLASS], "lacks it (stored: 2 in"),
        ("rows", [NEW_TYPE], "stays a str (stored: 1 in"),
        ("cards", [NEW_TYPE], "stays a str (stored: 4 in"),
        ("alias", [("[int, Person]", "[int, Card]")], ""),
        ("cards", [("[int, Person]", "[int, Card]")], "a row of Shop.rows"),
        ("rows", [("[int, Person]", "[str, Person]")], "a key of Shop.rows"),
        ("rows", [("visits = 0", "visits = ''")], "Shop.visits begins as a str"),
    ]:
        findings = check_release(second(of_rows(table), *changes).Shop(), member.directory)
        found = [(it.code, expected in it) for it in findings if it.code != "broken-clients"]
        assert found == [("changed-data", True)] * bool(expected), (table, changes, findings)


def test_a_member_starts_and_logs_the_warning(member, second, caplog):
    shop = member(second(of_rows("rows"), NEW_ATTRIBUTE, ('"v2"', '"v2", auto_switch=True')))
    shop.put(3, "ann")
    assert len(shop.read()[2]) == 4
    assert "assigns limit now" in caplog.text


def test_the_note_says_that_a_general_migration_is_trusted(member, second):
    machine = second("@migration(2)\n    def convert(self): pass", NEW_ATTRIBUTE).Shop()
    findings = check_against(machine, member.directory, ())
    assert not findings.warnings()
    assert "The check trusts a general migration" in str(findings.notes())
