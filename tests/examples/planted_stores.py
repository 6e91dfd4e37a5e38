"""The store of "Use Raft alone" with planted defects, which the guide's tests must find.

To measure how often chaos finds one, run the guide's command with the checkout in PYTHONPATH, and
with ``--machine tests.examples.planted_stores:NeverSyncs --seed N``.
"""

from consensus import BytesSnapshot, Position
from examples.raft_alone.store import Store


class SavesPositionApart(Store):
    def apply_batch(self, entries):
        last = entries[-1]
        with self.db:
            results = [self._run(entry.command) for entry in entries]
        self.applied(Position(last.index, last.term, last.clock_ms, self.position().group_id))
        return results

    def applied(self, position):
        with self.db:
            self._save(position)


class SavesPositionAtClose(SavesPositionApart):
    unsaved = None

    def applied(self, position):
        self.unsaved = position

    def position(self):
        return self.unsaved or super().position()

    def _save(self, at):
        super()._save(at)
        self.unsaved = None

    def close(self):
        if self.unsaved:
            super().applied(self.unsaved)
        super().close()


class NeverSyncs(Store):
    def open_storage(self, directory):
        super().open_storage(directory)
        self.db.execute("PRAGMA synchronous = OFF")


class ForgetsOneKey(Store):
    """A restart loses a part of the state that the guide's commands delete later anyway."""

    def open_storage(self, directory):
        super().open_storage(directory)
        with self.db:
            self._run(b"del b")


class OmitsVersions(Store):
    def snapshot(self):
        rows = self.db.execute("SELECT key, value FROM items ORDER BY key")
        return BytesSnapshot(b"".join(b"%s %s 1\n" % row for row in rows))


class KeepsOldKeys(Store):
    def restore_steps(self, chunks, position):
        old = self.snapshot().data if position.index else b""
        rows = {line.split()[0]: line for line in b"".join([old, *chunks]).splitlines(True)}
        return super().restore_steps(rows.values(), position)
