"""The dialect with ``transactions=sqlite3``, and the options of its URL."""

import pytest
import sqlalchemy as sa
from alembic.migration import MigrationContext
from alembic.operations import Operations


@pytest.fixture
def engine(address):
    engine = sa.create_engine(f"sqlite+raftyard://{address}?transactions=sqlite3")
    with engine.begin() as connection:
        connection.exec_driver_sql("CREATE TABLE t (v)")
    yield engine
    engine.dispose()


def count(connection):
    return connection.exec_driver_sql("SELECT count(*) FROM t").scalar()


def test_a_read_begins_a_transaction_only_at_the_level_immediate(engine):
    with engine.execution_options(isolation_level="IMMEDIATE").connect() as connection:
        assert count(connection) == 0 and connection.connection.in_transaction
    with engine.connect() as reader:
        assert count(reader) == 0
        with engine.begin() as writer:
            writer.exec_driver_sql("INSERT INTO t VALUES (1)")
        assert count(reader) == 1
        reader.exec_driver_sql("BEGIN IMMEDIATE")


def test_a_migration_is_still_one_transaction(engine):
    with engine.connect() as connection:
        Operations(MigrationContext.configure(connection)).drop_table("t")
        connection.rollback()
        assert count(connection) == 0


def test_the_options_of_the_url_apply_to_a_target_and_survive_the_pool(serve, engine):
    url, target = "sqlite+raftyard://?isolation_level=autocommit", serve.replicas[0]
    other = sa.create_engine(url, connect_args={"target": target}, pool_size=1)
    with other.execution_options(isolation_level="IMMEDIATE").connect() as connection:
        count(connection)
    with other.connect() as connection:
        connection.exec_driver_sql("INSERT INTO t VALUES (1)")
    other.dispose()
    with engine.connect() as connection:
        assert count(connection) == 1
