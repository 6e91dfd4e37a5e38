"""The calls of the manual's first example, an upsert and a transaction that is rolled back."""

import dataset

from tests.statemachines.orm.applications.programs import sqlalchemy_url, stored

db = dataset.connect(sqlalchemy_url())
table = db["people"]
table.insert({"name": "Ada", "age": 37})
table.insert({"name": "Bob", "age": 34, "city": "Oslo"})
assert table.find_one(name="Ada") == {"id": 1, "name": "Ada", "age": 37, "city": None}

table.upsert({"name": "Ada", "age": 38}, ["name"])
db.begin()
table.delete()
db.rollback()
assert db.tables == ["people"]
assert stored("SELECT name, age FROM people") == [("Ada", 38), ("Bob", 34)]
