"""The rules for foreign keys in migration scripts, case by case."""

import asyncio
import sqlite3

import pytest

from consensus import command
from consensus.deployment.versions.service import VersionService
from consensus.engines.native import NativeEngine
from consensus.engines.native.policy import MemberPolicy
from tests.statemachines.sqlite.schema_changes.shop import OFF, REBUILD, RECIPE, SCHEMA, STATE
from tests.statemachines.sqlite.schema_changes.shops import migration, shop
from tests.statemachines.sqlite.store.releases import release

BOTH = """
CREATE TABLE new_customers (id INTEGER PRIMARY KEY, name TEXT NOT NULL);
CREATE TABLE new_orders (id INTEGER PRIMARY KEY, customer REFERENCES {parent} ON DELETE CASCADE);
INSERT INTO new_customers SELECT * FROM customers; {before}
DROP TABLE customers; ALTER TABLE new_customers RENAME TO customers; {after}
DROP TABLE orders; ALTER TABLE new_orders RENAME TO orders;
"""
COPY = "INSERT INTO new_orders SELECT * FROM orders;"
ORPHAN = "INSERT INTO orders VALUES (9, 77)"


@pytest.fixture
def migrate(drive):
    """Return a function that applies a script to the shop, and returns its error and the state."""

    def run(script, unchecked="", **settings):
        driver = drive(shop(SCHEMA + unchecked, foreign_keys=False))
        assert driver.apply([migration(1, SCHEMA + unchecked)]) == [None]
        driver.machine.close()
        driver.machine = shop(SCHEMA + unchecked, script, **settings)()
        driver.restart()
        (error,) = driver.apply([migration(2, script)])
        return str(error or ""), *driver.machine.query(STATE)[0]

    return run


@pytest.mark.parametrize(
    "script",
    [
        RECIPE,
        f"-- step 1\npragma main.Foreign_Keys('no'); begin immediate transaction; {REBUILD} END",
        f"\ufeffBEGIN;\r\nPRAGMA defer_foreign_keys=ON; PRAGMA foreign_keys=0; {REBUILD} COMMIT;",
        BOTH.format(parent="new_customers", before=COPY, after=""),
    ],
)
@pytest.mark.parametrize("foreign_keys", [True, False])
def test_a_rebuild_keeps_the_child_rows(migrate, script, foreign_keys):
    assert migrate(script, foreign_keys=foreign_keys) == ("", 2, 3)


@pytest.mark.parametrize(
    ("script", "unchecked", "child"),
    [
        (REBUILD, "", "orders"),
        ('drop /* it */ table if exists main."Customers"', "", "orders"),
        (BOTH.format(parent="customers", before=COPY, after=""), "", "new_orders"),
        (BOTH.format(parent="new_customers", before="", after=COPY), "", "orders"),
        (
            "DROP TABLE customers; DROP TABLE orders",
            "CREATE TABLE lines (a REFERENCES orders ON DELETE SET NULL); "
            "INSERT INTO lines VALUES (1)",
            "lines",
        ),
        (
            "DROP TABLE customers; DROP TABLE orders",
            "CREATE TABLE gone (a); "
            "CREATE TRIGGER t AFTER DELETE ON orders BEGIN INSERT INTO gone VALUES (1); END",
            "orders",
        ),
        ("DROP TABLE customers; DROP TABLE IF EXISTS temp.orders", "", "orders"),
        ("ALTER TABLE customers RENAME TO ग्राहक; DROP TABLE ग्राहक", "", "orders"),
        (
            "DROP TABLE tree",
            "CREATE TABLE tree (id INTEGER PRIMARY KEY, up REFERENCES tree ON DELETE CASCADE); "
            "CREATE TRIGGER t AFTER DELETE ON tree BEGIN DELETE FROM orders; END; "
            "INSERT INTO tree VALUES (1, NULL), (2, 1)",
            "tree and run its triggers",
        ),
        (
            "DROP TABLE a; DROP TABLE b",
            "CREATE TABLE a (id PRIMARY KEY); INSERT INTO a VALUES (1); "
            "CREATE TABLE b (a PRIMARY KEY REFERENCES a ON DELETE SET NULL); "
            "CREATE TABLE c (b REFERENCES b ON UPDATE CASCADE); "
            "INSERT INTO b VALUES (1); INSERT INTO c VALUES (1)",
            "c",
        ),
    ],
)
def test_a_drop_that_would_change_child_rows_is_rejected(migrate, script, unchecked, child):
    error, *state = migrate(script, unchecked)
    assert f"would change the rows of {child} " in error and state == [1, 3]


def test_the_remedies_of_a_rejected_drop_work(migrate):
    assert "PRAGMA foreign_keys = OFF. To change them, first run DELETE" in migrate(REBUILD)[0]
    assert migrate(OFF + REBUILD) == ("", 2, 3)
    assert migrate("DELETE FROM customers; DROP TABLE customers") == ("", 2, 0)


def test_a_write_where_the_recipe_has_foreign_keys_on_is_rejected(migrate):
    """Eve gets the rowid of Bob, and would get his orders."""
    writes = "DELETE FROM customers WHERE id = 2; INSERT INTO customers (name) VALUES ('Eve');"
    for script, is_on in (writes + RECIPE, True), (RECIPE + writes, True), (RECIPE + writes, False):
        error, *state = migrate(script, foreign_keys=is_on)
        assert "this DELETE comes where the script has them on" in error and state == [1, 3]
    assert migrate(OFF + writes + RECIPE) == ("", 2, 3)
    assert shop(SCHEMA, RECIPE, writes)().query(STATE) == [(3, 1)]


def test_a_script_with_a_null_character_is_not_proposed_again(drive):
    driver = drive(shop(script := "SELECT '\0';"))
    assert "null character" in str(driver.apply([migration(1, script)])[0])
    assert driver.machine._raftyard_sqlite.migrations.pending_commands([]) == []


def test_other_scripts_keep_their_cascades_and_their_one_transaction(migrate):
    assert migrate("DELETE FROM customers WHERE id = 2") == ("", 2, 1)
    assert migrate(f"UPDATE orders SET customer = NULL; {REBUILD}") == ("", 2, 3)
    assert migrate("BEGIN; DELETE FROM orders; COMMIT")[1:] == (1, 3)
    assert migrate(f"{OFF} BEGIN; DELETE FROM orders; ROLLBACK")[1:] == (1, 3)
    assert migrate(f"{OFF} BEGIN; DELETE FROM orders; COMMIT; SELEC")[1:] == (1, 3)


@pytest.mark.parametrize(
    "change",
    [
        REBUILD,
        "ALTER TABLE customers RENAME TO clients",
        "CREATE TABLE new (id PRIMARY KEY, client TEXT REFERENCES customers) WITHOUT ROWID; "
        "INSERT INTO new SELECT id + 5, customer FROM orders; DROP TABLE orders; "
        "ALTER TABLE new RENAME TO orders",
    ],
)
def test_a_violation_from_before_the_script_does_not_count(migrate, change):
    mismatch = "; CREATE TABLE notes (about REFERENCES customers (name))"
    assert migrate(OFF + change, ORPHAN + mismatch) == ("", 2, 4)


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ("DELETE FROM customers WHERE id = 1", "rows of orders that refer to missing rows of"),
        ("DELETE FROM orders WHERE id = 9; DELETE FROM customers WHERE id = 1", "rows of orders"),
        ("INSERT INTO orders VALUES (10, 77)", "rows of orders"),
        ("DROP TABLE customers", "rows of orders"),
        (
            "ALTER TABLE customers RENAME TO old; CREATE TABLE customers (id PRIMARY KEY, name); "
            "INSERT INTO customers SELECT * FROM old; DROP TABLE old",
            "old, which does not exist. Foreign keys follow a renamed table",
        ),
        (REBUILD.replace("INTEGER PRIMARY KEY", ""), "mismatch: the script leaves orders"),
    ],
)
def test_a_violation_that_the_script_adds_fails_it(migrate, change, reason):
    error, *state = migrate(OFF + change, ORPHAN)
    assert reason in error and state == [1, 4]


def test_the_result_does_not_depend_on_batches_or_on_the_text_in_the_class(drive):
    calls = [
        migration(1, SCHEMA),
        ("execute", {"sql": "INSERT INTO orders (customer) VALUES (1)"}),
        *[migration(2, RECIPE)] * 2,
        ("execute", {"sql": "DELETE FROM customers WHERE id = 2"}),
    ]
    batched, single = drive(shop(SCHEMA, "SELECT 'edited'")), drive(shop(SCHEMA, RECIPE))
    assert batched.apply(calls) == [single.apply([call])[0] for call in calls]
    assert batched.machine.query(STATE) == [(2, 2)]
    assert batched.machine.state_hash() == single.machine.state_hash()


def test_a_unit_test_has_the_same_rules():
    machine = shop(SCHEMA, RECIPE)()
    machine.execute("DELETE FROM customers WHERE id = 2")
    assert machine.query(STATE) == [(2, 1)]
    with pytest.raises(sqlite3.IntegrityError, match="would change the rows of orders"):
        shop(SCHEMA, REBUILD)().query(STATE)


def test_a_command_cannot_run_the_recipe_with_foreign_keys_on(drive):
    def upgrade(self):
        self.db.execute("SELECT 1")
        self.migrate_to_2(RECIPE)

    driver = drive(shop(SCHEMA, RECIPE, upgrade=command(upgrade)))
    assert "within another command" in str(driver.apply([migration(1, SCHEMA), ("upgrade", {})])[1])
    assert driver.machine.query(STATE) == [(1, 3)]


@pytest.mark.slow
def test_a_follower_that_knows_too_little_leaves_the_scripts_to_the_leader(members, monkeypatch):
    """Its proposal would not activate this release, and so the rebuild would delete the orders."""

    def is_leader(engine):
        return engine.status().leader == engine.node_id

    async def propose_late(self, command):
        await asyncio.sleep(1.5 if is_leader(self._parts.engine) else 0)
        await propose(self, command)

    propose, releases = VersionService._propose, NativeEngine.peer_releases
    monkeypatch.setattr(VersionService, "_propose", propose_late)
    monkeypatch.setattr(
        NativeEngine, "peer_releases", lambda self: releases(self) if is_leader(self) else {}
    )
    shops = [members.run(name, release(SCHEMA + REBUILD)) for name in "abc"]
    members.wait_for_problem("a", "would change the rows of orders")
    assert shops[0].query("SELECT count(*) FROM _raftyard_migrations") == [(0,)]


@pytest.mark.slow
@pytest.mark.parametrize("names", ["abc", "ab"])
def test_a_new_group_runs_the_recipe(members, names, monkeypatch):
    monkeypatch.setattr(MemberPolicy, "awaits_all_founders", names == "abc")
    shops = [members.run(name, release(SCHEMA, RECIPE)) for name in names]
    assert [each.query(STATE) for each in shops] == [[(2, 3)]] * len(names)
