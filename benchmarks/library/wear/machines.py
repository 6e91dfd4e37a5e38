"""The state machines of the wear benchmark. Their rows do not compress."""

from consensus import MethodMachine, Table, command, context
from statemachines import SqliteMachine


def random_text(size: int) -> str:
    return context.random().randbytes(size // 2).hex()


class History(MethodMachine):
    """Fills the retained events and results, and has no state of its own."""

    @command
    def call(self, events: int, event_bytes: int, result_bytes: int) -> str:
        for _ in range(events):
            context.emit(random_text(event_bytes))
        return random_text(result_bytes)


class MemoryRows(MethodMachine):
    def __init__(self) -> None:
        self.rows: Table[int, str] = Table()

    @command
    def put(self, first: int, count: int, size: int) -> None:
        for key in range(first, first + count):
            self.rows[key] = random_text(size)


class SqliteRows(SqliteMachine):
    migrations = ("CREATE TABLE rows (key INTEGER PRIMARY KEY, value TEXT)",)

    @command
    def put(self, first: int, count: int, size: int) -> None:
        for key in range(first, first + count):
            self.db.execute("REPLACE INTO rows VALUES (?, ?)", (key, random_text(size)))
