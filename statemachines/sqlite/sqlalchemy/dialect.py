"""SQLAlchemy's SQLite dialect on the driver of the replicated database."""

from __future__ import annotations

import importlib.util
from typing import Any, Final
from urllib.parse import urlencode
from weakref import WeakSet

from sqlalchemy import URL, Connection, Engine, exc, pool
from sqlalchemy.dialects.sqlite.base import SQLiteDialect
from sqlalchemy.engine import Dialect

from statemachines.sqlite import dbapi
from statemachines.sqlite.dbapi.options import url_options

_LEVELS: Final = {
    "SERIALIZABLE": ("DEFERRED", dbapi.LEGACY_TRANSACTION_CONTROL),
    "READ UNCOMMITTED": ("DEFERRED", dbapi.LEGACY_TRANSACTION_CONTROL),
    "IMMEDIATE": ("IMMEDIATE", False),
    "AUTOCOMMIT": (None, dbapi.LEGACY_TRANSACTION_CONTROL),
}
"""The driver's ``isolation_level`` and ``autocommit`` for each level of the dialect.

"IMMEDIATE" takes the lease before the first read in both of the driver's modes.
"READ UNCOMMITTED" is serializable, as in SQLite without a shared cache.
"""
_READ_UNCOMMITTED: Final[WeakSet[object]] = WeakSet()
"""The states of the connections that have asked for that level. SQLAlchemy expects to read it."""


class RaftyardDialect(SQLiteDialect):
    """The dialect keeps the name ``sqlite``, so options such as ``sqlite_where`` apply to it."""

    driver = "raftyard"
    default_paramstyle = "qmark"
    supports_statement_cache = True
    returns_native_bytes = True

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        if importlib.util.find_spec("alembic"):
            from statemachines.sqlite.sqlalchemy.alembic import register

            register(self)  # Alembic's offline mode has a dialect, but no engine

    @classmethod
    def import_dbapi(cls) -> Any:
        return dbapi

    @classmethod
    def get_async_dialect_cls(cls, url: URL) -> type[Dialect]:
        """Let ``create_async_engine`` accept the same URL as ``create_engine``."""
        return url.set(drivername="sqlite+raftyard_async").get_dialect()

    @classmethod
    def get_pool_class(cls, url: URL) -> type[pool.Pool]:
        return pool.AsyncAdaptedQueuePool if cls.is_async else pool.QueuePool

    @classmethod
    def engine_created(cls, engine: Engine) -> None:
        if importlib.util.find_spec("alembic"):
            from statemachines.sqlite.sqlalchemy.alembic import watch

            watch(engine)

    def create_connect_args(self, url: URL) -> tuple[list[Any], dict[str, Any]]:
        """Translate ``//:SECRET@HOST:PORT/NAME?endpoints=...`` and the driver's options."""
        if url.username:
            raise exc.ArgumentError(
                "the database has no users: write a secret as sqlite+raftyard://:SECRET@HOST:PORT"
            )
        query = dict(url.normalized_query)
        endpoints = list(query.pop("endpoints", ()))
        if url.host:
            host = f"[{url.host}]" if ":" in url.host else url.host
            endpoints.insert(0, f"{host}:{url.port or 2379}")
        try:
            options = url_options(urlencode(query, doseq=True))
        except ValueError as error:
            raise exc.ArgumentError(str(error)) from None
        if endpoints:
            options["target"] = f"raftyard://{','.join(endpoints)}"
        if url.database:
            options["name"] = url.database
        if url.password:
            options["secret"] = url.password
        return [], options

    def connect(self, *arguments: Any, **options: Any) -> Any:
        if "target" not in options:
            raise exc.ArgumentError(
                "the URL names no member: write sqlite+raftyard:///?endpoints=HOST:PORT,HOST:PORT, "
                'or pass connect_args={"target": replica}'
            )
        return self._connect(**options)

    def _connect(self, **options: Any) -> Any:
        return dbapi.connect(**options)

    def do_commit(self, dbapi_connection: Any) -> None:
        """End the transaction also after an error, as SQLAlchemy assumes."""
        try:
            dbapi_connection.commit()
        except dbapi.IntegrityError:
            dbapi_connection.rollback()
            raise

    def do_ping(self, dbapi_connection: Any) -> bool:
        """A connection finds another member by itself, so a new connection would be no better."""
        return True

    def is_disconnect(self, e: Exception, connection: Any, cursor: Any) -> bool:
        state = getattr(connection, "_state", None)  # the pool's proxy passes attributes on
        return isinstance(e, dbapi.ProgrammingError) and state is not None and state.is_closed

    def _get_server_version_info(self, connection: Connection) -> tuple[int, ...]:
        driver: Any = connection.connection.dbapi_connection
        if not driver.in_transaction:
            driver.execute("BEGIN DEFERRED")  # so that it does not wait for the lease
        (version,) = driver.execute("SELECT sqlite_version()").fetchone()
        driver.rollback()
        return tuple(map(int, version.split(".")))

    def get_isolation_level_values(self, dbapi_connection: Any) -> list[Any]:
        return list(_LEVELS)

    def get_isolation_level(self, dbapi_connection: Any) -> Any:
        if dbapi_connection._state in _READ_UNCOMMITTED:
            return "READ UNCOMMITTED"
        waits = dbapi_connection.isolation_level in ("IMMEDIATE", "EXCLUSIVE")
        return "IMMEDIATE" if waits else "SERIALIZABLE"

    def set_isolation_level(self, dbapi_connection: Any, level: str) -> None:
        dbapi_connection.isolation_level, dbapi_connection.autocommit = _LEVELS[level]
        _READ_UNCOMMITTED.discard(dbapi_connection._state)
        if level == "READ UNCOMMITTED":
            _READ_UNCOMMITTED.add(dbapi_connection._state)

    def reset_isolation_level(self, dbapi_conn: Any) -> None:
        """Return to the engine's level, or else to the options with which the driver connected."""
        if self._on_connect_isolation_level is not None:
            super().reset_isolation_level(dbapi_conn)
        else:
            dbapi_conn.isolation_level, dbapi_conn.autocommit = self._connected_with
            _READ_UNCOMMITTED.discard(dbapi_conn._state)

    def initialize(self, connection: Connection) -> None:
        driver: Any = connection.connection.dbapi_connection
        self._connected_with = driver.isolation_level, driver.autocommit
        super().initialize(connection)

    def detect_autocommit_setting(self, dbapi_conn: Any) -> bool:
        if dbapi_conn.autocommit == dbapi.LEGACY_TRANSACTION_CONTROL:
            return dbapi_conn.isolation_level is None
        return bool(dbapi_conn.autocommit)

    def get_schema_names(self, connection: Connection, **options: Any) -> list[str]:
        return ["main"]

    def get_table_names(self, *arguments: Any, **options: Any) -> list[str]:
        names = super().get_table_names(*arguments, **options)
        return [name for name in names if not name.startswith(dbapi.RESERVED_PREFIX)]

    def has_table(
        self, connection: Connection, table_name: str, schema: str | None = None, **options: Any
    ) -> bool:
        return not table_name.lower().startswith(dbapi.RESERVED_PREFIX) and bool(
            super().has_table(connection, table_name, schema, **options)
        )

    def get_temp_table_names(self, connection: Connection, *_: Any, **options: Any) -> list[str]:
        return []

    def get_temp_view_names(self, connection: Connection, *_: Any, **options: Any) -> list[str]:
        return []
