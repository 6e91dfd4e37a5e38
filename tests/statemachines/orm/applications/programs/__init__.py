"""One program for each application. It fails if the application does not work on the group."""

import os
from contextlib import closing

from statemachines.sqlite import dbapi


def driver_url():
    return f"raftyard://{os.environ['RAFTYARD_ENDPOINTS']}?transactions=sqlite3"


def sqlalchemy_url():
    return f"sqlite+raftyard:///?endpoints={os.environ['RAFTYARD_ENDPOINTS']}&transactions=sqlite3"


def stored(sql):
    """Return the rows that a new connection reads, so only what the group has committed."""
    with closing(dbapi.connect(driver_url())) as connection:
        return connection.execute(sql).fetchall()
