"""The SQLAlchemy dialect ``sqlite+raftyard``. See docs/library/DBAPI.md.

Members import this package for ``SqlalchemyDatabase``, and do not need SQLAlchemy.
"""

from statemachines.sqlite.sqlalchemy.machine import SqlalchemyDatabase

__all__ = ["SqlalchemyDatabase"]
