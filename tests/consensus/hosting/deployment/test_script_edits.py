"""Which differences between an applied SQL script and the program's script are edits."""

import pytest

from consensus.deployment.stored_scripts import _differences
from statemachines.sqlite.store import scripts
from statemachines.sqlite.store.migrations import Migrations
from tests.consensus.hosting.deployment.mails import mails

APPLIED = "CREATE TABLE a (b DEFAULT 'x y'); -- c\nCREATE TABLE d (e)"


@pytest.mark.parametrize(
    ("declared", "in_check", "in_status"),
    [
        (APPLIED.replace("\n", "\r\n    "), [], []),
        (f"\ufeff{APPLIED}", [], []),
        (APPLIED.replace("-- c", "-- f"), ["compatible-scripts"], ["warning"]),
        (APPLIED.replace("x y", "x  y"), ["other-scripts"], ["warning"]),
        (APPLIED.replace("x y", "x \ufeffy"), ["other-scripts"], ["warning"]),
        (APPLIED.replace("\n", " "), ["other-scripts"], ["warning"]),
        (APPLIED.replace("(e)", "(f)"), ["other-scripts"], ["error"]),
    ],
)
def test_the_check_and_the_status_find_the_same_edits(declared, in_check, in_status):
    for old, new in (APPLIED, declared), (declared, APPLIED):
        found = _differences("Mails", scripts.Scripts([new]), [old], ())
        assert [kind.code for _, kind in found] == in_check
        assert [each.severity for each in Migrations(mails(new)).problems([old])] == in_status


def test_a_repeated_status_tokenizes_no_script_again(monkeypatch):
    migrations, applied = Migrations(mails(f"-- g\n{APPLIED}")), [APPLIED, "CREATE TABLE h (i)"]
    first = list(migrations.problems(applied))
    assert len(first) == 2
    monkeypatch.delattr(scripts, "tokens_of")
    monkeypatch.delattr(scripts, "statements_of")
    assert list(migrations.problems(applied)) == first
