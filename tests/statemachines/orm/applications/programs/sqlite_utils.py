"""The calls of the manual's first example, an upsert, a rebuilt table and a full-text search."""

from sqlite_utils import Database

from statemachines.sqlite import dbapi
from tests.statemachines.orm.applications.programs import driver_url, stored

db = Database(dbapi.connect(driver_url()))
teas = db["teas"]
rows = [{"name": "Sencha", "color": "green"}, {"name": "Assam", "color": "black"}]
teas.insert_all(rows)
assert list(teas.rows) == list(db.query("SELECT * FROM teas")) == rows
assert db["stock"].insert_all(rows, pk="name").get("Assam") == rows[1]

teas.transform(pk="name", rename={"color": "kind"})
teas.upsert({"name": "Assam", "price": 4}, pk="name", alter=True)
teas.enable_fts(["kind"], create_triggers=True)
assert [row["name"] for row in teas.search("green")] == ["Sencha"]
assert stored("SELECT * FROM teas") == [("Sencha", "green", None), ("Assam", "black", 4)]
