"""Alembic's commands, with the ``env.py`` that ``alembic init`` writes."""

import io
import textwrap
from concurrent.futures import ThreadPoolExecutor

import pytest
import sqlalchemy as sa
from alembic import command
from alembic.autogenerate import compare_metadata
from alembic.config import Config
from alembic.ddl import impl
from alembic.ddl.sqlite import SQLiteImpl
from alembic.migration import MigrationContext
from alembic.operations import Operations
from alembic.util import CommandError
from click.testing import CliRunner

from statemachines.sqlite.shell.command import sql

SCHEMA = """
    CREATE TABLE orders (id INTEGER NOT NULL PRIMARY KEY, note TEXT);
    CREATE TABLE lines (id INTEGER NOT NULL PRIMARY KEY, parent INTEGER REFERENCES orders (id) {});
    INSERT INTO orders VALUES (1, 'first');
    INSERT INTO lines VALUES (7, 1)
"""
REBUILD = """
    with op.batch_alter_table("orders") as batch:
        batch.alter_column("note", nullable=False)
"""


class Project:
    def __init__(self, directory, address):
        self.address, self.directory = address, directory
        self.engine = sa.create_engine(f"sqlite+raftyard://{address}", pool_size=1, max_overflow=0)

    def create(self, action="ON DELETE CASCADE"):
        with self.engine.begin() as connection:
            for statement in SCHEMA.format(action).split(";"):
                connection.exec_driver_sql(statement)

    def upgrade(self, body, template="generic", **options):
        scripts = self.directory / "migrations"
        command.init(Config(str(self.directory / "alembic.ini")), str(scripts), template)
        (scripts / "versions" / "one.py").write_text(
            "import sqlalchemy as sa\nfrom alembic import op\n"
            "revision, down_revision = 'one', None\n"
            f"def upgrade():\n{textwrap.indent(textwrap.dedent(body), '    ')}"
        )
        config = Config(output_buffer=io.StringIO())  # without a file, which would set up logging
        config.set_main_option("script_location", str(scripts))
        config.set_main_option("sqlalchemy.url", str(self.engine.url))
        command.upgrade(config, "head", **options)
        return config.output_buffer.getvalue()

    def rows(self, table):
        with self.engine.connect() as connection:
            return connection.exec_driver_sql(f"SELECT * FROM {table}").all()

    def is_rebuilt(self):
        return not sa.inspect(self.engine).get_columns("orders")[1]["nullable"]


@pytest.fixture
def project(tmp_path, address):
    project = Project(tmp_path, address)
    yield project
    project.engine.dispose()


def rebuild(connection):
    with Operations(MigrationContext.configure(connection)).batch_alter_table("orders") as batch:
        batch.alter_column("note", nullable=False)


@pytest.mark.parametrize(
    ("action", "template"),
    [("ON DELETE CASCADE", "generic"), ("ON DELETE SET NULL", "async"), ("", "generic")],
)
def test_a_rebuild_keeps_the_rows_that_refer_to_the_table(project, action, template):
    project.create(action)
    project.upgrade(REBUILD, template)
    assert project.is_rebuilt()
    assert project.rows("lines") == [(7, 1)]
    assert project.rows("alembic_version") == [("one",)]


def test_the_script_of_an_offline_rebuild_keeps_them(project):
    project.create()
    table = "sa.Table('orders', sa.MetaData(), id, sa.Column('note', sa.Text))"
    body = "\n    id = sa.Column('id', sa.Integer, primary_key=True)"
    script = project.upgrade(
        body + REBUILD.replace('"orders"', f"'orders', copy_from={table}"), sql=True
    )
    assert CliRunner().invoke(sql, ["--endpoints", project.address], script).exit_code == 0
    assert project.is_rebuilt()
    assert project.rows("lines") == [(7, 1)]


@pytest.mark.parametrize("template", ["generic", "async"])
def test_an_upgrade_that_breaks_a_foreign_key_changes_nothing(project, template):
    project.create()
    with pytest.raises(sa.exc.IntegrityError, match="row 7 of lines"):
        project.upgrade(REBUILD + "    op.execute('DELETE FROM orders')", template)
    assert not project.is_rebuilt()
    assert sa.inspect(project.engine).get_table_names() == ["lines", "orders"]
    assert project.rows("orders") == [(1, "first")]


@pytest.mark.parametrize("option", ["on", "off"])
def test_a_revision_that_turns_foreign_keys_on_again_gets_the_check(project, option):
    project.create()
    engine = sa.create_engine(project.engine.url.update_query_dict({"foreign_keys": option}))
    with engine.connect() as connection:
        connection.begin()
        rebuild(connection)
        connection.exec_driver_sql("PRAGMA foreign_keys = on")
        connection.exec_driver_sql("DELETE FROM orders")
        with pytest.raises(sa.exc.IntegrityError, match="row 7 of lines"):
            connection.commit()
    engine.dispose()
    assert project.rows("orders") == [(1, "first")]


def test_the_pool_gets_back_a_connection_that_enforces_foreign_keys(project):
    project.create()
    with project.engine.begin() as connection:
        rebuild(connection)
    assert project.rows("lines") == [(7, 1)]
    with project.engine.begin() as connection:
        connection.exec_driver_sql("DELETE FROM orders")
    assert project.rows("lines") == []


def test_a_rebuild_is_refused_in_a_transaction_that_enforces_foreign_keys(project):
    project.create()
    with project.engine.begin() as connection:
        connection.exec_driver_sql("UPDATE orders SET note = 'second'")
        with pytest.raises(CommandError, match="rows of lines"):
            rebuild(connection)
    assert project.rows("lines") == [(7, 1)]


def test_an_implementation_of_the_application_keeps_the_rows_too(project, monkeypatch):
    monkeypatch.setattr(impl, "_impls", dict(impl._impls))
    project.create()
    prepared = []

    class OwnImpl(SQLiteImpl):
        __dialect__ = "sqlite"

        def prep_table_for_batch(self, batch_impl, table):
            prepared.append(table.name)

    with project.engine.begin() as connection:
        rebuild(connection)
    assert (prepared, project.rows("lines")) == (["orders"], [(7, 1)])


def test_autogenerate_does_not_see_internal_tables(project):
    with project.engine.connect() as connection:
        assert compare_metadata(MigrationContext.configure(connection), sa.MetaData()) == []


def test_other_sqlite_drivers_are_not_affected(project):
    engine = sa.create_engine("sqlite://")
    with engine.connect() as connection:
        connection.exec_driver_sql("PRAGMA foreign_keys = ON")
        assert not MigrationContext.configure(connection).impl.transactional_ddl
        assert connection.exec_driver_sql("PRAGMA foreign_keys").scalar() == 1
    engine.dispose()


@pytest.fixture(params=["sqlite3", "serializable"])
def prices(request, address):
    """Return an engine with one price."""
    engine = sa.create_engine(f"raftyard://{address}?transactions={request.param}")
    with engine.begin() as connection:
        connection.exec_driver_sql("CREATE TABLE prices AS SELECT 3 AS amount")
    yield engine
    engine.dispose()


def add_index(connection, **options):
    operations = Operations(MigrationContext.configure(connection, opts=options))
    operations.create_index("by_amount", "prices", ["amount"])


def convert_prices(engine, timeout_ms=60_000):
    with engine.begin() as connection:
        connection.exec_driver_sql(f"PRAGMA busy_timeout = {timeout_ms}")
        connection.exec_driver_sql("UPDATE prices SET amount = amount * 100")


def amount_and_indexes(engine):
    with engine.connect() as connection:
        amount = connection.exec_driver_sql("SELECT amount FROM prices").scalar()
    return amount, len(sa.inspect(engine).get_indexes("prices"))


def test_a_write_of_a_second_connection_fails_and_the_upgrade_changes_nothing(prices):
    with prices.connect() as connection:
        add_index(connection)
        with pytest.raises(sa.exc.OperationalError, match=r"get_bind.*transactional_ddl=False"):
            convert_prices(prices, 600_000)
    assert amount_and_indexes(prices) == (3, 0)


@pytest.mark.slow
@pytest.mark.parametrize("prices", ["sqlite3"], indirect=True)
def test_an_upgrade_keeps_its_lease_while_it_waits_for_another_thread(prices):
    engine = sa.create_engine(prices.url.update_query_dict({"lease_s": "4"}))
    with engine.begin() as connection, ThreadPoolExecutor(1) as threads:
        add_index(connection)
        with pytest.raises(sa.exc.OperationalError, match="get_bind"):
            threads.submit(convert_prices, prices, 7_000).result()
    engine.dispose()
    assert amount_and_indexes(prices) == (3, 1)


def test_without_transactional_ddl_a_schema_change_is_committed_at_once(prices):
    with prices.connect() as connection:
        add_index(connection, transactional_ddl=False)
        convert_prices(prices)
    assert amount_and_indexes(prices) == (300, 1)


def test_the_pool_gets_back_a_connection_with_its_own_mode(project):
    with project.engine.connect() as connection:
        MigrationContext.configure(connection, opts={"transactional_ddl": False})
    with project.engine.connect() as connection:
        connection.exec_driver_sql("CREATE TABLE rolled_back (a)")
    assert sa.inspect(project.engine).get_table_names() == []
