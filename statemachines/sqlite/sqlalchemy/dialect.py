"""SQLAlchemy's SQLite dialect on the driver of the replicated database."""

from __future__ import annotations

import importlib.util
from typing import Any, Final
from urllib.parse import urlencode

from sqlalchemy import URL, Connection, Engine, exc, pool
from sqlalchemy.dialects.sqlite.base import SQLiteDialect
from sqlalchemy.engine import Dialect

from statemachines.sqlite import dbapi

_DRIVER_LEVELS: Final = {"SERIALIZABLE": "DEFERRED", "IMMEDIATE": "IMMEDIATE", "AUTOCOMMIT": None}
"""The driver's ``isolation_level`` for each of the dialect's."""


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
        options: dict[str, Any] = {}
        if endpoints:
            options["target"] = f"raftyard://{','.join(endpoints)}?{urlencode(query, doseq=True)}"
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

    def do_ping(self, dbapi_connection: Any) -> bool:
        """A connection finds another member by itself, so a new connection would be no better."""
        return True

    def is_disconnect(self, e: Exception, connection: Any, cursor: Any) -> bool:
        return isinstance(e, dbapi.ProgrammingError) and "closed database" in str(e)

    def _get_server_version_info(self, connection: Connection) -> tuple[int, ...]:
        driver: Any = connection.connection.dbapi_connection
        if not driver.in_transaction:
            driver.execute("BEGIN DEFERRED")  # a transaction with the lease cannot ask for it
        (version,) = driver.execute("SELECT sqlite_version()").fetchone()
        driver.rollback()
        return tuple(map(int, version.split(".")))

    def get_isolation_level_values(self, dbapi_connection: Any) -> list[Any]:
        return list(_DRIVER_LEVELS)

    def get_isolation_level(self, dbapi_connection: Any) -> Any:
        waits = dbapi_connection.isolation_level in ("IMMEDIATE", "EXCLUSIVE")
        return "IMMEDIATE" if waits else "SERIALIZABLE"

    def set_isolation_level(self, dbapi_connection: Any, level: str) -> None:
        dbapi_connection.isolation_level = _DRIVER_LEVELS[level]

    def detect_autocommit_setting(self, dbapi_conn: Any) -> bool:
        return dbapi_conn.isolation_level is None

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
