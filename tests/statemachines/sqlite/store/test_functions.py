"""Functions and collations that only some members have."""

import pytest

from consensus.errors import InvalidCommand
from statemachines.sqlite import Database, dbapi
from statemachines.sqlite.definitions import uses
from tests.statemachines.sqlite.members import TIMEOUT_S


def shop(is_new):
    class Shop(Database):
        @classmethod
        def define_functions(cls, functions):
            if is_new:
                functions.create_function("Fold", 1, str.casefold, deterministic=True)
                functions.create_collation("backwards", lambda a, b: (a < b) - (a > b))

    return Shop()


@pytest.mark.parametrize(
    ("sql", "name", "is_used"),
    [
        ('SELECT "FOLD" /* of */ (a)', "SQL function fold/1", True),
        ("SELECT a NOT REGEXP b", "SQL function regexp/2", True),
        ("SELECT a COLLATE 'German'", "collation german", True),
        ("INSERT INTO fold (fold) VALUES ('fold(a)') -- fold(a)", "SQL function fold/1", False),
        ("SELECT german(german)", "collation german", False),
    ],
)
def test_uses_are_told_from_other_names(sql, name, is_used):
    assert uses(sql, name) == is_used


@pytest.mark.slow
def test_a_write_is_refused_until_all_members_have_its_functions(members, monkeypatch):
    monkeypatch.setattr("consensus.deployment.versions.admission.START_S", 0)
    new, _, old = (members.run(name, shop(name != "c")) for name in "abc")
    members.wait_for_reports()
    new.execute("CREATE TABLE t (fold)")
    insert = "INSERT INTO t VALUES (fold('A'))"
    for database in new, old:
        with pytest.raises(InvalidCommand, match="member c has no SQL function fold/1"):
            database.execute(insert)
        with pytest.raises(InvalidCommand, match="member c has no collation backwards"):
            database.batch(["SELECT 1", ("CREATE INDEX i ON t (fold COLLATE backwards)", [])])
        with pytest.raises(dbapi.OperationalError, match=r"the call was not logged.*fold/1"):
            dbapi.connect(database, isolation_level=None).execute(insert)

    # The commit would repeat the failed statement, which would succeed on the other members.
    connection = dbapi.connect(old, timeout=TIMEOUT_S)
    with pytest.raises(dbapi.OperationalError, match="no such function"):
        connection.execute(insert)
    with pytest.raises(dbapi.OperationalError, match="member c has no SQL function"):
        connection.commit()

    old.execute("INSERT INTO t (fold) VALUES (?)", ["fold('B')"])
    upgraded = members.run("c", shop(True))
    upgraded.execute(insert)
    assert upgraded.query("SELECT * FROM t") == [("fold('B')",), ("a",)]
