"""Models, a nested transaction and a migration. peewee has no setting for the driver."""

import peewee
from playhouse.migrate import SqliteMigrator, migrate

from statemachines.sqlite import dbapi
from tests.statemachines.orm.applications.programs import driver_url, stored


class ReplicatedDatabase(peewee.SqliteDatabase):
    def _connect(self):
        return dbapi.connect(self.database, isolation_level=None)


db = ReplicatedDatabase(driver_url())


class Tea(db.Model):
    name = peewee.CharField(unique=True)


db.create_tables([Tea])
with db.atomic():
    Tea.create(name="Assam")
    try:
        with db.atomic():
            Tea.create(name="Sencha")
            Tea.create(name="Assam")
    except peewee.IntegrityError:
        Tea.create(name="Oolong")
assert [tea.name for tea in Tea.select().order_by(Tea.id)] == ["Assam", "Oolong"]
migrate(SqliteMigrator(db).add_column("tea", "price", peewee.IntegerField(default=4)))
assert stored("SELECT name, price FROM tea ORDER BY id") == [("Assam", 4), ("Oolong", 4)]
