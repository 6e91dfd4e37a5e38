"""A PEP 249 driver for ``statemachines.Database``, modelled on ``sqlite3``. See DBAPI.md.

::

    from statemachines.sqlite import dbapi

    connection = dbapi.connect("raftyard://10.0.0.1:8001,10.0.0.2:8001,10.0.0.3:8001")
    with connection:
        connection.execute("UPDATE items SET count = count - 1 WHERE name = ?", ["tea"])
        connection.execute("INSERT INTO sales VALUES (?)", ["tea"])

The exceptions, adapters and converters are those of ``sqlite3``.
"""

from datetime import datetime as Timestamp
from sqlite3 import (
    PARSE_COLNAMES,
    PARSE_DECLTYPES,
    Binary,
    DatabaseError,
    DataError,
    Date,
    DateFromTicks,
    Error,
    IntegrityError,
    InterfaceError,
    InternalError,
    NotSupportedError,
    OperationalError,
    ProgrammingError,
    Time,
    TimeFromTicks,
    TimestampFromTicks,
    Warning,
    register_adapter,
    register_converter,
    sqlite_version,
    sqlite_version_info,
)

from statemachines.sqlite.dbapi.asynchronous import AsyncConnection, AsyncCursor, connect_async
from statemachines.sqlite.dbapi.blobs import Blob
from statemachines.sqlite.dbapi.blocking import Connection, Cursor, connect
from statemachines.sqlite.dbapi.errors import (
    CommitUnknown,
    LockTimeout,
    SerializationFailure,
    Unavailable,
)
from statemachines.sqlite.dbapi.options import LEGACY_TRANSACTION_CONTROL
from statemachines.sqlite.dbapi.values import BINARY, DATETIME, NUMBER, ROWID, STRING, Row
from statemachines.sqlite.protocol import RESERVED_PREFIX

apilevel = "2.0"
"""The version of the DB-API that the driver implements."""
paramstyle = "qmark"
"""Placeholders are question marks. ``:name`` with a dictionary works too."""
threadsafety = 1
"""Threads may share the module. Threads that share a connection also share its transaction."""

__all__ = [
    "BINARY",
    "DATETIME",
    "LEGACY_TRANSACTION_CONTROL",
    "NUMBER",
    "PARSE_COLNAMES",
    "PARSE_DECLTYPES",
    "RESERVED_PREFIX",
    "ROWID",
    "STRING",
    "AsyncConnection",
    "AsyncCursor",
    "Binary",
    "Blob",
    "CommitUnknown",
    "Connection",
    "Cursor",
    "DataError",
    "DatabaseError",
    "Date",
    "DateFromTicks",
    "Error",
    "IntegrityError",
    "InterfaceError",
    "InternalError",
    "LockTimeout",
    "NotSupportedError",
    "OperationalError",
    "ProgrammingError",
    "Row",
    "SerializationFailure",
    "Time",
    "TimeFromTicks",
    "Timestamp",
    "TimestampFromTicks",
    "Unavailable",
    "Warning",
    "apilevel",
    "connect",
    "connect_async",
    "paramstyle",
    "register_adapter",
    "register_converter",
    "sqlite_version",
    "sqlite_version_info",
    "threadsafety",
]
