"""Changes of migrations, SQL scripts and initial states, with the verdicts that they must get."""

from typing import NamedTuple

from tests.refactorings.programs import SOURCE

PASSES, BLOCKER, ERROR = "passes", "blocker", "error"

SQL_SOURCE = """
from consensus import command, query
from statemachines import SqliteMachine

UNIT = 1


class Shop(SqliteMachine):
    migrations = [
        "CREATE TABLE items (mail, count, color DEFAULT 'GREEN')",
        # scripts
    ]

    @command
    def store(self, place: str, number: int):
        row = f"m{9 - number}", number * UNIT
        self.db.execute("INSERT INTO items (mail, count) VALUES (?, ?)", row)

    @query
    def stored(self, place: str, numbers: list):
        rows = self.db.execute("SELECT mail, count, color FROM items")
        return [[mail, count / UNIT, color] for mail, count, color in rows]


SHOP = Shop
MACHINES = (Shop,)
"""


class Release(NamedTuple):
    """Two sources. A verdict of None means that the entry points only have to agree."""

    name: str
    old: str
    new: str
    forwards: str | None = None
    rollback: str | None = None
    needs_trial: bool = False
    """Only running its migrations shows what is wrong with the new release."""


def _edited(name, source, edits, *verdicts, **options):
    new = source
    for before, after in edits.items():
        assert before in new, f"{name}: the source does not have {before!r}"
        new = new.replace(before, after)
    return Release(name, source, new, *verdicts, **options)


def _script(name, script, *verdicts, unit=1, **options):
    edits = {"# scripts": repr(script), "UNIT = 1": f"UNIT = {unit}"}
    return _edited(name, SQL_SOURCE, edits, *verdicts, **options)


def _migration(name, statement, *verdicts, **options):
    edits = {
        "import enum": "import enum, uuid\nfrom consensus import migration",
        "Shop(MethodMachine": "Shop(MethodMachine, version=2",
        "# shop": f"@migration(2)\n    def convert(self): {statement}",
    }
    return _edited(name, SOURCE, edits, *verdicts, **options)


_LOCK = {"import enum": "import enum, threading", "items = []": "items = [threading.Lock()]"}
_OWN_FORMAT = SOURCE.replace(
    "# shop",
    "def dump_state(self): return {'a': self.items}\n"
    "    def load_state(self, state): self.items = state['a']",
)

DEPLOYABLE = (
    _script("convert a column", "UPDATE items SET count = count * 100", PASSES, BLOCKER, unit=100),
    _script("add a column", "ALTER TABLE items ADD size", PASSES, PASSES),
    _script("add a unique index", "CREATE UNIQUE INDEX mails ON items (mail)", PASSES, BLOCKER),
    _edited(
        "edit a script", SQL_SOURCE, {"(mail, count, c": "(mail TEXT, count, c"}, BLOCKER, BLOCKER
    ),
    _edited("comment a script", SQL_SOURCE, {"TABLE": "TABLE /* goods */"}, PASSES, PASSES),
    _migration("add a migration", "self.items[0].remark = 's'", PASSES, ERROR),
    _edited("change dump_state", _OWN_FORMAT, {"'a'": "'b'"}, ERROR, ERROR),
    _edited("retype an attribute", SOURCE, {"delivered = []": "delivered = {}"}, BLOCKER, BLOCKER),
)
BROKEN = (
    _edited("create a lock in __init__", SOURCE, _LOCK, ERROR),
    _script("add a script that fails", "DROP TABLE missing", ERROR, needs_trial=True),
    _migration("add a migration that fails", "self.items[9]", ERROR, needs_trial=True),
    _migration(
        "add a random migration", "self.delivered = [uuid.uuid4()]", BLOCKER, needs_trial=True
    ),
)
"""No group runs these releases, so they have no rollback."""
