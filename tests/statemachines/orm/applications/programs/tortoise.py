"""Relations, counts of changed rows and nested transactions. Tortoise calls aiosqlite itself."""

from contextlib import suppress

from tortoise import Model, Tortoise, fields, run_async
from tortoise.backends.sqlite import SqliteClient
from tortoise.exceptions import IntegrityError
from tortoise.transactions import in_transaction

from statemachines.sqlite import dbapi
from tests.statemachines.orm.applications.programs import driver_url, stored


class ReplicatedClient(SqliteClient):
    async def create_connection(self, with_db):
        self._connection = dbapi.connect_async(self.filename, isolation_level=None)
        self._connection.row_factory = dbapi.Row


client_class = ReplicatedClient


class Shelf(Model):
    name = fields.CharField(20, unique=True)


class Tea(Model):
    shelf = fields.ForeignKeyField("shop.Shelf", related_name="teas")
    price = fields.IntField()


async def main():
    database = {"engine": __name__, "credentials": {"file_path": driver_url()}}
    await Tortoise.init(
        {"connections": {"default": database}, "apps": {"shop": {"models": [__name__]}}}
    )
    await Tortoise.generate_schemas()
    top = await Shelf.create(name="top")
    async with in_transaction():
        with suppress(IntegrityError):
            async with in_transaction():
                await Shelf.create(name="middle")
                await Shelf.create(name="top")
        low = await Shelf.create(name="low")
    assert stored("SELECT id, name FROM shelf ORDER BY id") == [(top.id, "top"), (low.id, "low")]
    await Tea.bulk_create([Tea(shelf=shelf, price=3) for shelf in (top, top, low)])
    assert await Tea.filter(shelf=top).update(price=4) == 2
    assert await Tea.filter(shelf__name="low").values("price") == [{"price": 3}]
    await low.delete()
    assert stored("SELECT price FROM tea") == [(4,), (4,)]


run_async(main())
