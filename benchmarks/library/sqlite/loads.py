"""The client process of ``bulk``, which answers the requests of ``MemberProcess``.

It imports nothing from ``benchmarks``, so that it also runs with the packages of another release.
"""

from __future__ import annotations

import json
import os
import random
import resource
import sqlite3
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import django
from django.conf import settings

VALUE_BYTES: Final = 1_000_000
TIMEOUT_S: Final = 120
TABLE: Final = "CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT, amount FLOAT)"

Load = Callable[[], object]


def rows(count: int) -> list[tuple[int, str, float]]:
    return [(number, f"customer {number}", number / 7) for number in range(count)]


def script(count: int) -> str:
    """Return a script that, like a dump, creates its table in the transaction that fills it."""
    inserts = "".join(f"INSERT INTO t VALUES {row};\n" for row in rows(count))
    return f"BEGIN;\nDROP TABLE t;\n{TABLE};\n{inserts}COMMIT;\n"


class Client:
    """The loads for ``sqlite3``. Each prepares its data, and returns the part that is measured."""

    placeholder = "?"
    blob = "BLOB"

    def __init__(self, target: str) -> None:
        self.target = target
        self.connection = self.connect()

    def connect(self) -> Any:
        return sqlite3.connect(self.target, isolation_level=None)

    def django_settings(self) -> dict[str, Any]:
        return {"ENGINE": "django.db.backends.sqlite3", "NAME": self.target}

    def run_script(self, text: str) -> None:
        self.connection.executescript(text)

    def run_shell(self, path: Path) -> None:
        with path.open("rb") as file:
            subprocess.run(["sqlite3", "-bail", self.target], stdin=file, check=True)

    def dump(self) -> str:
        return "\n".join(self.connection.iterdump())

    def reset(self) -> None:
        self.connection.execute("DROP TABLE IF EXISTS t")
        self.connection.execute("DROP TABLE IF EXISTS b")
        self.connection.execute(TABLE)
        self.connection.execute(f"CREATE TABLE b (id INTEGER PRIMARY KEY, value {self.blob})")

    def count(self) -> int:
        both = "SELECT (SELECT count(*) FROM t) + (SELECT count(*) FROM b)"
        return int(self.connection.execute(both).fetchone()[0])

    def insert(self, table: str, values: list[Any], *, is_many: bool) -> None:
        places = ", ".join([self.placeholder] * len(values[0] if is_many else values))
        cursor = self.connection.cursor()
        cursor.execute("BEGIN")
        run = cursor.executemany if is_many else cursor.execute
        run(f"INSERT INTO {table} VALUES ({places})", values)
        cursor.execute("COMMIT")

    def fill(self, size: int) -> None:
        self.connection.execute(
            "WITH RECURSIVE n(i) AS "
            f"(SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < {size - 1}) "
            "INSERT INTO t SELECT i, 'customer ' || i, i / 7.0 FROM n"
        )

    def script(self, size: int) -> Load:
        text = script(size)
        return lambda: self.run_script(text)

    def shell(self, size: int) -> Load:
        path = Path("script.sql")
        path.write_text(script(size))
        return lambda: self.run_shell(path)

    def executemany(self, size: int) -> Load:
        values = rows(size)
        return lambda: self.insert("t", values, is_many=True)

    def bulk_create(self, size: int) -> Load:
        if not settings.configured:
            settings.configure(DATABASES={"default": self.django_settings()})
            django.setup()
            self.model = _create_model()
        objects = [self.model(*row) for row in rows(size)]
        self.model.objects.count()  # connects
        return lambda: self.model.objects.bulk_create(objects)

    def fetchall(self, size: int) -> Load:
        self.fill(size)

        def read() -> None:
            self.connection.execute("BEGIN")
            assert len(self.connection.execute("SELECT * FROM t").fetchall()) == size
            self.connection.execute("COMMIT")

        return read

    def iterdump(self, size: int) -> Load:
        self.fill(size)

        def read() -> None:
            assert self.dump().count("'customer ") == size

        return read

    def write_values(self, size: int) -> Load:
        value = random.randbytes(VALUE_BYTES)
        return lambda: [self.insert("b", [key, value], is_many=False) for key in range(size)]

    def read_values(self, size: int) -> Load:
        self.write_values(size)()
        select = f"SELECT value FROM b WHERE id = {self.placeholder}"

        def read() -> None:
            for key in range(size):
                self.connection.execute("BEGIN")
                assert len(self.connection.execute(select, [key]).fetchone()[0]) == VALUE_BYTES
                self.connection.execute("COMMIT")

        return read

    def single_inserts(self, size: int) -> Load:
        insert = "INSERT INTO t VALUES (?, ?, ?)".replace("?", self.placeholder)
        return lambda: [self.connection.execute(insert, row) for row in rows(size)]

    def single_reads(self, size: int) -> Load:
        self.fill(size)
        select = f"SELECT * FROM t WHERE id = {self.placeholder}"
        return lambda: [self.connection.execute(select, [key]).fetchall() for key in range(size)]

    def transactions(self, size: int) -> Load:
        statements = [
            sql.replace("?", self.placeholder)
            for sql in (
                "INSERT INTO t VALUES (?, 'customer', 0)",
                *["SELECT amount FROM t WHERE id = ?", "UPDATE t SET amount = 1 WHERE id = ?"] * 2,
            )
        ]

        def run() -> None:
            for key in range(size):
                self.connection.execute("BEGIN")
                for sql in statements:
                    self.connection.execute(sql, [key])
                self.connection.execute("COMMIT")

        return run


def _create_model() -> Any:
    from django.db import models

    class Customer(models.Model):  # type: ignore[misc]
        id = models.IntegerField(primary_key=True)
        name = models.TextField()
        amount = models.FloatField()

        class Meta:
            app_label, db_table = "bulk", "t"

    return Customer


class RaftyardClient(Client):
    def connect(self) -> Any:
        from statemachines.sqlite import dbapi

        return dbapi.connect(self.target, isolation_level=None, timeout=TIMEOUT_S)

    def django_settings(self) -> dict[str, Any]:
        return {"ENGINE": "statemachines.sqlite.django", "NAME": self.target}

    def shell(self, size: int) -> Load:
        self.run_shell(Path(os.devnull))  # imports it
        return super().shell(size)

    def run_shell(self, path: Path) -> None:
        """Run the shell in this process, because the startup of Python would hide its growth."""
        from statemachines.sqlite.shell.command import sql

        with path.open() as sys.stdin:
            sql.main(["--endpoints", self.target], standalone_mode=False)


class PostgresClient(Client):
    placeholder = "%s"
    blob = "BYTEA"

    def connect(self) -> Any:
        import psycopg

        return psycopg.connect(self.target, autocommit=True)

    def django_settings(self) -> dict[str, Any]:
        options = self.connection.info.get_parameters()
        name = options.pop("dbname")
        return {"ENGINE": "django.db.backends.postgresql", "NAME": name, "OPTIONS": options}

    def run_script(self, text: str) -> None:
        self.connection.execute(text)

    def run_shell(self, path: Path) -> None:
        command = ["psql", "-qX", "-v", "ON_ERROR_STOP=1", "-f", str(path), self.target]
        subprocess.run(command, check=True)

    def dump(self) -> str:
        return subprocess.check_output(["pg_dump", "--inserts", self.target], text=True)


def cpu_s() -> float:
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return sum(usage.ru_utime + usage.ru_stime for usage in usages)


def main(system: str, target: str, directory: str) -> None:
    os.chdir(directory)
    kinds = {"sqlite3": Client, "Raftyard": RaftyardClient, "PostgreSQL": PostgresClient}
    client = kinds[system](target)
    load: Load = list
    for line in sys.stdin:
        request, answer = json.loads(line), {}
        if request["ask"] == "run":
            began_s = cpu_s()
            load()
            answer["cpu_s"] = cpu_s() - began_s
        elif request["ask"] == "count":
            answer["rows"] = client.count()
        else:
            client.reset()
            load = getattr(client, request["ask"])(request["size"])
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
