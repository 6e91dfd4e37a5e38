import sqlite3

from consensus import BytesSnapshot, Position, StateMachine

SCHEMA = """
PRAGMA journal_mode = WAL;
PRAGMA synchronous = FULL;
CREATE TABLE IF NOT EXISTS items (key BLOB PRIMARY KEY, value BLOB, version INTEGER);
CREATE TABLE IF NOT EXISTS position (id PRIMARY KEY, log_index, term, clock_ms, group_id);
"""


class Store(StateMachine):
    """Commands are `set KEY VALUE` and `del KEY`. Both return the key's new version."""

    def open_storage(self, directory):
        self.db = sqlite3.connect(directory / "store.db")
        self.db.executescript(SCHEMA)

    def close(self):
        if hasattr(self, "db"):  # startup may have failed before open_storage
            self.db.close()

    def apply(self, entry):
        return self.apply_batch([entry])[0]

    def apply_batch(self, entries):
        last = entries[-1]
        with self.db:  # one transaction for the changes and the position
            results = [self._run(entry.command) for entry in entries]
            self._save(Position(last.index, last.term, last.clock_ms, self.position().group_id))
        return results

    def _run(self, command):
        match command.split():
            case [b"set", key, value]:
                row = self.db.execute("SELECT version FROM items WHERE key = ?", (key,)).fetchone()
                version = row[0] + 1 if row else 1
                self.db.execute("REPLACE INTO items VALUES (?, ?, ?)", (key, value, version))
                return version
            case [b"del", key]:
                self.db.execute("DELETE FROM items WHERE key = ?", (key,))
                return 0
            case _:
                return b"ERROR unknown command"  # an exception would halt the member

    def query(self, request):
        row = self.db.execute("SELECT value FROM items WHERE key = ?", (request,)).fetchone()
        return row[0] if row else None

    def position(self):
        row = self.db.execute("SELECT log_index, term, clock_ms, group_id FROM position").fetchone()
        return Position(*row) if row else Position()

    def _save(self, at):
        row = (at.index, at.term, at.clock_ms, at.group_id)
        self.db.execute("REPLACE INTO position VALUES (1, ?, ?, ?, ?)", row)

    def snapshot(self):
        rows = self.db.execute("SELECT key, value, version FROM items ORDER BY key")
        return BytesSnapshot(b"".join(b"%s %s %d\n" % row for row in rows))

    def restore_steps(self, chunks, position):
        rows = [line.split() for line in b"".join(chunks).splitlines()]
        yield  # lets the node do other work
        with self.db:  # a crash leaves the old state or the new one
            self.db.execute("DELETE FROM items")
            self.db.executemany("INSERT INTO items VALUES (?, ?, CAST(? AS INTEGER))", rows)
            self._save(position)

    def restore(self, data):
        for _ in self.restore_steps([data], Position()):
            pass

    def discard(self):
        self.restore(b"")
