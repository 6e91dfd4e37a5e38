"""Generates a database with rows, and a change of its schema."""

import random
import sqlite3
from contextlib import closing

ACTIONS = ["CASCADE", "SET NULL", "SET DEFAULT", "RESTRICT", "NO ACTION"]
KEYS = [
    ("INTEGER PRIMARY KEY", ""),
    ("INTEGER PRIMARY KEY AUTOINCREMENT", ""),
    ("INT PRIMARY KEY", ""),
    ("INTEGER PRIMARY KEY", "WITHOUT ROWID"),
]
TABLES = ["t0", "t1", "t2", "t3"]
WORDS = ["owl", "cat", "elk"]
ORPHAN = 99
"""A row may refer to this missing key from the start."""
OFF, ON = "PRAGMA foreign_keys = OFF", "PRAGMA foreign_keys = ON"
STYLES = {
    "twelve steps": ([OFF, "BEGIN TRANSACTION"], ["PRAGMA foreign_key_check", "COMMIT", ON]),
    "two pragmas": ([OFF], [ON]),
    "one pragma": ([OFF], []),
    "no pragma": ([], []),
}
"""The statements that people put before and after a change."""


class Case:
    """``setup`` creates the database while foreign keys are off, and ``steps`` change it."""

    def __init__(self, seed):
        self.seed = seed
        self.rng = rng = random.Random(seed)
        self.style = list(STYLES)[seed % len(STYLES)]
        self.has_orphan = rng.random() < 0.3
        self._references, self._attached, self._views = {}, {}, {}
        self.setup = ["CREATE TABLE audit (event, id)"]
        for number, table in enumerate(TABLES):
            self._add_table(table, rng.choice(TABLES[: max(number, 1)]))
        if self.has_orphan:
            self.setup.append(f"INSERT INTO t3 VALUES (50, {ORPHAN}, 'owl', 0)")
        changes = [*[self._rebuild] * 5, self._rename_first, self._drop, self._alter, self._write]
        self.steps = [
            step
            for table in rng.sample(TABLES[:3], rng.choice([1, 1, 2]))
            for step in rng.choice(changes)(table)
        ]
        self.later = [
            f"DELETE FROM t0 WHERE id = {(key := rng.choice([2, 5]))}",
            f"INSERT INTO t0 (id, name) VALUES ({key}, 'elk')",
        ]
        """Needs the actions of foreign keys, but leaves no violation if they do not run."""

    @property
    def script(self):
        before, after = STYLES[self.style]
        return as_script([*before, *self.steps, *after])

    def __repr__(self):
        return f"seed {self.seed}:\n{as_script(self.setup)}\n-- the change\n{self.script}"

    def _create(self, name, table, constraint=""):
        key, option = self.rng.choice(KEYS)
        columns = f"id {key}, ref INT DEFAULT 1 {self._references[table]}, name TEXT {constraint}"
        return f"CREATE TABLE {name} ({columns}, amount REAL) {option}"

    def _add_table(self, table, parent):
        rng = self.rng
        self._references[table] = (
            f"REFERENCES {parent} (id) ON DELETE {rng.choice(ACTIONS)} "
            f"{rng.choice(['', 'ON UPDATE CASCADE'])} "
            f"{rng.choice(['', '', 'DEFERRABLE INITIALLY DEFERRED'])}"
        )
        self.setup.append(self._create(table, table))
        attached = [
            f"CREATE INDEX {table}_index ON {table} (name)",
            f"CREATE TRIGGER {table}_deleted AFTER DELETE ON {table} "
            f"BEGIN INSERT INTO audit VALUES ('{table}', old.id); END",
        ]
        attached = rng.sample(attached, rng.randrange(3))
        if rng.random() < 0.5:
            module = rng.choice(
                [
                    *("fts5 (name)", "fts5 (name, content='')", "fts4 (name)"),
                    f"fts5 (name, content={table}, content_rowid=id)",
                ]
            )
            self.setup.append(f"CREATE VIRTUAL TABLE {table}_search USING {module}")
            attached.append(
                f"CREATE TRIGGER {table}_added AFTER INSERT ON {table} WHEN new.id != 2 "
                f"BEGIN INSERT INTO {table}_search (rowid, name) VALUES (new.id, new.name); END"
            )
        self._attached[table] = attached
        self.setup += attached
        if rng.random() < 0.3:
            self._views[table] = f"CREATE VIEW {table}_view AS SELECT id, name FROM {table}"
            self.setup.append(self._views[table])
        rows = [
            f"({key}, {rng.choice([1, 2, 5, 'NULL']) if key > 1 else 1}, "
            f"'{' '.join(rng.choices(WORDS, k=2))}', {rng.getrandbits(53)} / 7.0e{key})"
            for key in (1, 2, 3, 5, 8)
        ]
        self.setup.append(f"INSERT INTO {table} VALUES {', '.join(rows)}")
        self.setup.append(f"DELETE FROM {table} WHERE id = 3")

    def _rebuild(self, table):
        has_view = table in self._views and self.rng.random() < 0.8  # some people forget it
        condition = self.rng.choice(["1", "1", "1", "id != 8", "id != 1"])
        return [
            *[f"DROP VIEW {table}_view"] * has_view,
            self._create(f"new_{table}", table, self.rng.choice(["NOT NULL", "CHECK (id < 60)"])),
            f"INSERT INTO new_{table} SELECT * FROM {table} WHERE {condition} ORDER BY id",
            f"DROP TABLE {table}",
            f"ALTER TABLE new_{table} RENAME TO {table}",
            *self._attached[table],
            *[self._views.get(table)] * has_view,
        ]

    def _rename_first(self, table):
        """SQLite's manual warns of this order, because the references follow the old table."""
        return [
            f"ALTER TABLE {table} RENAME TO old_{table}",
            self._create(table, table),
            f"INSERT INTO {table} SELECT * FROM old_{table} ORDER BY id",
            f"DROP TABLE old_{table}",
        ]

    def _drop(self, table):
        later = TABLES[TABLES.index(table) :]
        return [f"DROP TABLE IF EXISTS {each}" for each in self.rng.choice([[table], later])]

    def _alter(self, table):
        changes = ["ADD note DEFAULT 'none'", "DROP amount", "RENAME amount TO total"]
        return [f"ALTER TABLE {table} {self.rng.choice([*changes, f'RENAME TO {table}_2'])}"]

    def _write(self, table):
        change = self.rng.choice([f"DELETE FROM {table}", f"UPDATE {table} SET id = id + 20"])
        return [f"{change} WHERE id = {self.rng.choice([2, 5, 8])}"]


def as_script(statements):
    return "".join(f"{statement};\n" for statement in statements)


def plain_database(case, path=":memory:"):
    """Return a connection of ``sqlite3`` that has the database, and enforces foreign keys."""
    connection = sqlite3.connect(path, isolation_level=None)
    connection.executescript(as_script(["PRAGMA synchronous = OFF", *case.setup, ON]))
    return connection


def fails(function, *arguments, errors=sqlite3.Error):
    try:
        function(*arguments)
    except errors:
        return True
    return False


def content(query):
    """Return the schema, all rows, and the results of views and searches."""
    if hasattr(query, "execute"):
        return content(lambda sql: query.execute(sql).fetchall())

    def rows(*alternatives):
        for sql in alternatives:
            try:
                return query(sql)
            except sqlite3.Error as error:
                message = str(error)
        return message

    schema = query(
        "SELECT name, type, sql FROM sqlite_master WHERE name NOT GLOB '_raftyard*' "
        "AND name NOT GLOB '*_search_*' AND name NOT GLOB 'sqlite_*' ORDER BY name"
    )
    found = {"schema": schema, "counters": rows("SELECT * FROM sqlite_sequence ORDER BY 1")}
    if not isinstance(found["counters"], list):  # the table remains after its last use
        found["counters"] = []
    for name, kind, _ in schema:
        if name.endswith("_search"):
            search = f"SELECT rowid FROM {name} WHERE {name} MATCH"
            found[name] = [rows(f"{search} '{word}' ORDER BY 1") for word in WORDS]
        elif kind == "view":
            found[name] = rows(f"SELECT * FROM {name} ORDER BY 1")
        elif kind == "table":
            found[name] = rows(*(f"SELECT {it} FROM {name} ORDER BY 1" for it in ("rowid, *", "*")))
    return found


def initial_content(case):
    with closing(plain_database(case)) as connection:
        return content(connection)
