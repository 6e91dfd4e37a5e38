"""A member whose database has the tables of a generated case."""

from contextlib import closing, contextmanager

from consensus import Replica
from statemachines.sqlite import Database, dbapi
from tests.statemachines.sqlite.schema_changes.cases import (
    as_script,
)


@contextmanager
def group_with(setup, directory):
    replica = Replica("127.0.0.1:1", engine="local")
    replica.replicate(Database())
    with replica:
        with closing(dbapi.connect(replica, foreign_keys=False)) as connection, connection:
            connection.executescript(as_script(setup))
        yield replica
