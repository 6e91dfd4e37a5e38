"""The manual's recipes for rebuilding a table keep the rows that refer to it."""

import re
from contextlib import closing

import pytest

from statemachines.sqlite import dbapi
from tests.requirements import ROOT
from tests.statemachines.sqlite.schema_changes.groups import group_with
from tests.statemachines.sqlite.schema_changes.shop import SCHEMA, STATE
from tests.statemachines.sqlite.schema_changes.shops import shop


def recipe(page, heading):
    text = (ROOT / "docs/library" / page).read_text().partition(f"# {heading}\n")[2]
    return re.search(r"```\w+\n(.*?)```", text, re.DOTALL)[1]


def test_the_recipe_for_a_migration():
    assert shop(SCHEMA, recipe("SQLITE.md", "Rebuild a table"))().query(STATE) == [(2, 3)]


@pytest.mark.parametrize("mode", ["serializable", "sqlite3"])
def test_the_recipe_for_the_driver_works_after_a_read(tmp_path, mode):
    code = recipe("DBAPI.md", "Schema changes").replace("authors", "customers")
    with (
        group_with([SCHEMA], tmp_path) as replica,
        closing(dbapi.connect(replica, transactions=mode)) as connection,
    ):
        connection.execute("PRAGMA user_version")
        with pytest.raises(dbapi.IntegrityError, match="would violate"):
            exec(code.replace("FROM customers", "FROM customers LIMIT 1"), globals(), locals())
        connection.execute("PRAGMA user_version")
        exec(code, globals(), locals())
        assert connection.execute("SELECT count(*) FROM orders").fetchall() == [(3,)]
        connection.execute("DELETE FROM customers WHERE id = 2")
        assert connection.execute("SELECT count(*) FROM orders").fetchall() == [(1,)]
