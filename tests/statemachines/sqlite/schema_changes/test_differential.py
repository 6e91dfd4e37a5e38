"""A generated schema change has the result that it has in ``sqlite3``, or fails without an effect.

Each test also says when a change must succeed, so that rejecting everything does not pass.
``SCHEMA_SEEDS=2000`` runs more cases of each kind in the slow tests.
"""

import os
import sqlite3
import subprocess
import sys
import warnings
from contextlib import closing

import pytest
import sqlalchemy as sa
from alembic.migration import MigrationContext
from alembic.operations import Operations

from statemachines.sqlite import Database, dbapi, export_database, import_database
from tests.requirements import ROOT
from tests.statemachines.sqlite.members import Driver
from tests.statemachines.sqlite.schema_changes.cases import (
    OFF,
    ON,
    ORPHAN,
    STYLES,
    Case,
    as_script,
    content,
    fails,
    initial_content,
    plain_database,
)
from tests.statemachines.sqlite.schema_changes.groups import group_with

SEEDS = pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(4), id="few"),
        pytest.param(
            range(4, int(os.environ.get("SCHEMA_SEEDS", "32"))), id="more", marks=pytest.mark.slow
        ),
    ],
)
PROBE = "DELETE FROM t0 WHERE id = 5"
"""Shows after a change whether foreign keys are enforced again."""
LOADING = type("Shop", (Database,), {"foreign_keys": False})


def compare_all(compare, seeds, parent, *arguments):
    """Run a function that returns whether the change has failed."""
    failures = []
    for seed in seeds:
        (directory := parent / str(seed)).mkdir()
        failures.append(compare(Case(seed), directory, *arguments))
    assert len(seeds) < 20 or 0.1 < sum(failures) / len(seeds) < 0.8


def has_new_violations(connection):
    for table, _, parent, _ in connection.execute("PRAGMA foreign_key_check").fetchall():
        has_parent = connection.execute(f"PRAGMA table_info({parent})").fetchall()
        keys = f"SELECT id FROM {parent}" if has_parent else ""
        missing = f"SELECT 1 FROM {table} WHERE ref != {ORPHAN} AND ref NOT IN ({keys})"
        if connection.execute(f"{missing} AND ref NOT NULL").fetchall():
            return True
    return False


def migrate_plainly(case, plain):
    """Run the steps in a transaction. Return "accept", "reject", or "either" if both are safe."""
    changed = set()
    plain.execute(ON if case.style == "no pragma" else OFF)
    plain.execute("BEGIN")
    try:
        for step in case.steps:
            before = content(plain)
            plain.execute(step)
            if step.startswith("DROP TABLE"):
                after = content(plain)
                tables = {name for name, kind, sql in after["schema"] if "CREATE TABLE" in sql}
                changed |= {name for name in tables if after[name] != before[name]}
        if has_new_violations(plain) and case.style != "no pragma":
            return "reject"
        plain.execute("COMMIT")
    except sqlite3.Error:
        return "reject"
    plain.execute(ON)
    if changed & content(plain).keys():
        return "reject"
    return "either" if changed else "accept"


def compare_migration(case, directory):
    with closing((driver := Driver(directory, LOADING)).machine):
        driver.execute(*case.setup)
    driver = Driver(directory, type("Shop", (Database,), {"migrations": [case.script]}))
    with closing(driver.machine), closing(plain_database(case)) as plain:
        verdict = migrate_plainly(case, plain)
        if plain.in_transaction:
            plain.execute("ROLLBACK")
        # The commands around the migration are in the same batch.
        _, outcome, probed = driver.apply(
            [
                ("execute", {"sql": "UPDATE audit SET id = id"}),
                ("migrate_to_1", {"script": case.script}),
                ("execute", {"sql": PROBE}),
            ]
        )
        has_failed = isinstance(outcome, sqlite3.Error)
        assert verdict in ("either", "reject" if has_failed else "accept"), (outcome, case)
        with closing(plain_database(case) if has_failed else plain) as expected:
            assert isinstance(probed, Exception) == fails(expected.execute, PROBE), case
            assert content(driver.machine.query) == content(expected), case
    return has_failed


@SEEDS
def test_a_migration(seeds, tmp_path):
    compare_all(compare_migration, [*seeds, *(-1 - seed for seed in seeds)], tmp_path)


def compare_later_writes(case, directory):
    script = case.script + as_script([ON, *case.later])
    with closing((driver := Driver(directory, LOADING)).machine):
        driver.execute(*case.setup)
    driver = Driver(directory, type("Shop", (Database,), {"migrations": [script]}))
    with closing(driver.machine), closing(plain_database(case)) as plain:
        (outcome,) = driver.apply([("migrate_to_1", {"script": script})])
        if outcome is None:
            plain.executescript(script)
        assert content(driver.machine.query) == content(plain), case
    return outcome is not None


def test_a_migration_that_writes_after_turning_foreign_keys_on(tmp_path):
    compare_all(compare_later_writes, range(12), tmp_path)


def upgrade(connection, script, reads_first):
    with connection:
        if reads_first:
            connection.execute("SELECT count(*) FROM t0").fetchall()
        connection.executescript(script)


def compare_driver(case, directory, mode):
    reads_first, script = case.rng.random() < 0.4, case.script
    before, after = STYLES[case.style]
    may_differ = mode == "serializable" and (
        (reads_first and before) or case.style == "two pragmas"
    )
    if mode == "serializable" and case.style != "twelve steps":  # it is one transaction
        script = as_script([*before, "BEGIN", *case.steps, "COMMIT", *after])
    with (
        group_with(case.setup, directory) as replica,
        closing(dbapi.connect(replica, transactions=mode)) as ours,
        closing(plain_database(case)) as plain,
    ):
        has_failed = fails(upgrade, ours, case.script, reads_first)
        if has_failed and may_differ:
            assert content(ours) == initial_content(case), case
            return True
        assert has_failed == fails(upgrade, plain, script, reads_first), case
        assert fails(upgrade, ours, PROBE, False) == fails(upgrade, plain, PROBE, False), case
        assert content(ours) == content(plain), case
    return has_failed


@SEEDS
@pytest.mark.parametrize("mode", ["serializable", "sqlite3"])
def test_the_driver(seeds, mode, tmp_path):
    compare_all(compare_driver, seeds, tmp_path, mode)


def run_revision(engine, case):
    with engine.begin() as connection:
        operations = Operations(MigrationContext.configure(connection))
        if engine.driver == "pysqlite":
            connection.exec_driver_sql("BEGIN")
        if case.style == "no pragma":
            with operations.batch_alter_table("t0") as batch:
                batch.alter_column("name", nullable=False)
        else:
            for step in [OFF, *case.steps, *[ON] * (case.style != "one pragma")]:
                operations.execute(step)


def compare_alembic(case, directory):
    with (
        group_with(case.setup, directory) as replica,
        closing(dbapi.connect(replica)) as ours,
        closing(plain_database(case, directory / "plain")) as plain,
    ):
        failures = []
        for url, arguments in [
            ("sqlite+raftyard://", {"target": replica}),
            (f"sqlite:///{directory / 'plain'}", {}),
        ]:
            engine = sa.create_engine(url, connect_args=arguments)
            failures.append(fails(run_revision, engine, case, errors=sa.exc.DBAPIError))
            engine.dispose()
        is_violated = bool(plain.execute("PRAGMA foreign_key_check").fetchall())
        assert failures[0] == (failures[1] or is_violated), case
        assert content(ours) == (initial_content(case) if failures[0] else content(plain)), case
    return failures[0]


@SEEDS
def test_alembic(seeds, tmp_path):
    compare_all(compare_alembic, seeds, tmp_path)


@pytest.mark.slow
def test_django():
    seeds = range(int(os.environ.get("SCHEMA_SEEDS", "24")))
    command = [sys.executable, "-m", f"{__package__}.with_django", *map(str, seeds)]
    done = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, timeout=30 * len(seeds)
    )
    assert done.returncode == 0, done.stderr
    assert {"changed", "failed"} <= set(done.stdout.split())


def compare_dump(case, directory):
    with closing(plain_database(case, directory / "plain")) as plain:
        has_failed = fails(upgrade, plain, case.script, False)
        expected = content(plain)
    with warnings.catch_warnings(action="ignore", category=UserWarning):  # about broken views
        import_database(directory / "plain", directory / "first")
        export_database(directory / "first", directory / "dump", as_sql=True)
        import_database(directory / "dump", directory / "second")
    export_database(directory / "second", directory / "copy")
    with closing(sqlite3.connect(directory / "copy")) as copy:
        assert content(copy) == expected, case
    script = (directory / "dump").read_text()
    with group_with([], directory) as replica, closing(dbapi.connect(replica)) as connection:
        connection.executescript(script)
        assert content(connection) == expected, case
    return has_failed


@SEEDS
def test_a_dump(seeds, tmp_path):
    compare_all(compare_dump, seeds, tmp_path)
