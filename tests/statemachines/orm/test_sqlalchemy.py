"""The dialect. ``python -m tests.statemachines.orm.suites`` runs SQLAlchemy's own suite."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import pytest
import sqlalchemy as sa
from sqlalchemy.ext.asyncio import create_async_engine

from statemachines import Counter
from statemachines.sqlite import dbapi
from statemachines.sqlite.sqlalchemy import SqlalchemyDatabase
from tests.interop import free_ports

SECRET = "0123456789abcdef/@:"
metadata = sa.MetaData()
items = sa.Table(
    "items",
    metadata,
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("amount", sa.Integer),
)
AMOUNT = sa.select(items.c.amount)


@pytest.fixture
def engine(address):
    engine = sa.create_engine(f"sqlite+raftyard://{address}", pool_pre_ping=True)
    metadata.create_all(engine)
    with engine.begin() as connection:
        connection.execute(items.insert(), {"name": "tea", "amount": 0})
    yield engine
    engine.dispose()


@pytest.fixture
async def async_engine(engine):
    engine = create_async_engine(engine.url)
    yield engine
    await engine.dispose()


def select_one(url, **options):
    engine = sa.create_engine(url, **options)
    try:
        with engine.connect() as connection:
            return connection.scalar(sa.select(1))
    finally:
        engine.dispose()


def test_a_url_names_endpoints_a_machine_and_a_secret(serve):
    address = serve(Counter(), SqlalchemyDatabase(), secret=SECRET)
    endpoints = {"endpoints": f"127.0.0.1:{free_ports(1)[0]},{address}"}
    url = sa.URL.create("sqlite+raftyard", "", SECRET, None, None, "SqlalchemyDatabase", endpoints)
    assert select_one(url.render_as_string(hide_password=False)) == 1
    with pytest.raises(sa.exc.OperationalError, match="Counter"):
        select_one(url.set(database="Counter"))


@pytest.mark.parametrize("level", ["IMMEDIATE", "AUTOCOMMIT", "READ UNCOMMITTED"])
def test_the_level_of_an_engine(address, level):
    assert select_one(f"sqlite+raftyard://{address}", isolation_level=level) == 1


def test_a_replica_of_this_process(serve, address):
    assert select_one("sqlite+raftyard://", connect_args={"target": serve.replicas[0]}) == 1


@pytest.mark.parametrize(
    ("rest", "text"),
    [
        ("/app.db", "names no member"),
        ("ada:secret@127.0.0.1:1", "has no users"),
        ("127.0.0.1:1?timout=1", "timout"),
    ],
)
def test_a_wrong_url_is_explained(rest, text):
    with pytest.raises(sa.exc.SQLAlchemyError, match=text):
        select_one(f"sqlite+raftyard://{rest}")


def test_reflection_omits_internal_tables(engine):
    with engine.connect() as connection:
        stored = connection.scalars(sa.text("SELECT name FROM sqlite_master")).all()
        internal = [name for name in stored if name.startswith(dbapi.RESERVED_PREFIX)]
        inspector, reflected = sa.inspect(connection), sa.MetaData()
        reflected.reflect(connection)
        assert internal
        assert list(reflected.tables) == ["items"]
        assert not any(map(inspector.has_table, internal))
        assert inspector.get_temp_table_names() == []
        assert list(inspector.get_multi_columns()) == [(None, "items")]


def test_a_lost_update_is_a_serialization_failure(engine):
    with engine.connect() as first:
        assert first.scalar(AMOUNT) == 0
        with engine.begin() as second:
            second.execute(items.update().values(amount=1))
        with pytest.raises(sa.exc.OperationalError) as raised:
            first.execute(items.update().values(amount=2))
        assert isinstance(raised.value.__cause__, dbapi.SerializationFailure)
        first.rollback()
        assert first.scalar(AMOUNT) == 1


def test_immediate_transactions_wait_for_each_other(engine):
    def increment(_):
        with engine.execution_options(isolation_level="IMMEDIATE").begin() as connection:
            connection.execute(items.update().values(amount=connection.scalar(AMOUNT) + 1))

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(increment, range(12)))
    with engine.connect() as connection:
        assert connection.scalar(AMOUNT) == 12
        assert connection.get_isolation_level() == "SERIALIZABLE"


def test_savepoints_and_schema_changes_are_rolled_back(engine):
    with engine.connect() as connection:
        with pytest.raises(sa.exc.IntegrityError), connection.begin_nested():
            connection.execute(items.update().values(amount=7))
            connection.execute(items.insert(), {"name": "tea"})
        assert connection.scalar(AMOUNT) == 0
        items.drop(connection)
        connection.rollback()
        assert connection.scalar(AMOUNT) == 0


def test_the_functions_that_sqlalchemy_expects(engine):
    with engine.begin() as connection:
        matches = items.c.name.regexp_match("^t.a$")
        connection.execute(items.update().where(matches).values(amount=sa.literal(7) // Decimal(2)))
        assert connection.scalar(AMOUNT) == 3


async def test_tasks_of_one_event_loop_wait_for_each_other(async_engine):
    async def increment():
        async with async_engine.execution_options(isolation_level="IMMEDIATE").begin() as db:
            await db.execute(items.update().values(amount=await db.scalar(AMOUNT) + 1))

    await asyncio.gather(*(increment() for _ in range(8)))
    async with async_engine.connect() as connection:
        assert [tuple(row) async for row in await connection.stream(AMOUNT)] == [(8,)]


async def test_a_cancelled_task_leaves_no_write_and_blocks_nobody(async_engine):
    written = asyncio.Event()

    async def write():
        async with async_engine.begin() as connection:
            await connection.execute(items.update().values(amount=5))
            written.set()
            while True:
                await connection.execute(AMOUNT)

    task = asyncio.create_task(write())
    await written.wait()
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled()
    # The timeout is shorter than the lease that the task held.
    impatient = create_async_engine(async_engine.url, connect_args={"timeout": 8})
    async with impatient.begin() as connection:
        await connection.execute(items.update().values(amount=items.c.amount + 1))
        assert await connection.scalar(AMOUNT) == 1
    await impatient.dispose()


def test_only_a_closed_connection_leaves_the_pool(serve):
    engine = sa.create_engine(f"sqlite+raftyard://{serve(SqlalchemyDatabase())}?reads=local")
    with engine.connect() as connection:
        driver = connection.connection.dbapi_connection
        for is_closed in False, True:
            with pytest.raises(sa.exc.ProgrammingError) as caught:
                connection.exec_driver_sql("SELECT ?")
            assert caught.value.connection_invalidated == is_closed
            driver.close()
    engine.dispose()
