"""The machines of the project's lifecycle test: one or more of each kind."""

from __future__ import annotations

import enum
import json
import threading
from dataclasses import dataclass
from typing import Any

from hypothesis import strategies as st

from consensus import (
    BytesSnapshot,
    Entry,
    MethodMachine,
    Refused,
    StateMachine,
    command,
    context,
    migration,
    query,
)
from consensus.testing.lifecycle import Subject
from statemachines import Counter, Database, Locks, Map, Queue, SqliteMachine
from tests.lifecycle import host_machines, slow_queries, transactions  # noqa: F401  (operations)
from tests.lifecycle.shop import Shop


class Kind(enum.Enum):
    CASH = 1
    CARD = 2


@dataclass(frozen=True)
class Deposit:
    amount: int


@dataclass(frozen=True)
class Withdrawal:
    amount: int


class Account(MethodMachine):
    """Has classes, random numbers, events and errors."""

    def __init__(self) -> None:
        self.balance = 0
        self.rate = 0.0
        self.bookings: list[tuple[Any, ...]] = []

    @command
    def book(self, entry: Deposit | Withdrawal, kind: Kind = Kind.CASH) -> int:
        self.balance += entry.amount if isinstance(entry, Deposit) else -entry.amount
        self.bookings.append((context.uuid4(), context.now(), entry, kind))
        context.emit(entry)
        return self.balance

    @command
    def share(self, people: int) -> int:
        self.bookings.append(("shared",))
        self.balance //= people
        return self.balance

    @command
    def set_rate(self, rate: float) -> float:
        if rate < 0:
            raise Refused("the rate is negative")
        self.rate = rate
        return rate * rate

    @query
    def read(self) -> tuple[int, float, int]:
        return self.balance, self.rate, len(self.bookings)

    @query
    def last(self) -> tuple[Any, ...]:
        return self.bookings[-1]


class Documents(MethodMachine):
    """Parses the text of its callers."""

    def __init__(self) -> None:
        self.documents: dict[str, Any] = {}

    @command
    def parse(self, name: str, text: str) -> int:
        self.documents[name] = str(json.loads(text))
        return len(self.documents)

    @command
    def validate(self, text: str) -> None:
        try:
            json.loads(text)
        except Exception:
            raise ValueError("not a document") from None

    @command
    def store(self, name: str, value: Any) -> Any:
        previous, self.documents[name] = self.documents.get(name), value
        context.emit(name)
        return previous

    @query
    def get(self, name: str) -> Any:
        return self.documents.get(name)


NEVER = object()


class CountingQueue(Queue):
    """A ready-made machine with attributes of its own. Two cannot be stored at first."""

    def __init__(self) -> None:
        super().__init__()
        self.notes = 0
        self.lock = threading.Lock()
        self.previous: Any = NEVER

    @command
    def note(self) -> tuple[int, int | None]:
        with self.lock:
            self.notes += 1
            previous, self.previous = self.previous, self.notes if self.notes % 3 else NEVER
        return self.notes, None if previous is NEVER else previous

    @query
    def noted(self) -> int:
        return self.notes


def visits(release: int) -> type[MethodMachine]:
    """Return a release of a machine. The second has other code with the same effect."""

    class Visits(MethodMachine):
        def __init__(self) -> None:
            self.pages: dict[str, int] = {}

        if release == 1:

            @command
            def visit(self, page: str) -> int:
                self.pages[page] = self.pages.get(page, 0) + 1
                return self.pages[page]
        else:

            @command
            def visit(self, page: str) -> int:
                self.pages[page] = count = 1 + self.pages.get(page, 0)
                return count

            @command
            def forget(self, page: str) -> None:
                self.pages.pop(page, None)

        @query
        def total(self) -> int:
            return sum(self.pages.values())

    return Visits


def orders(release: int) -> type[MethodMachine]:
    """Return a release of a machine. In the second, an order has another price."""

    class Orders(MethodMachine):
        def __init__(self) -> None:
            self.prices: list[int] = []

        if release == 1:

            @command
            def place(self) -> int:
                self.prices.append(10)
                return sum(self.prices)
        else:

            @command
            def place(self) -> int:
                self.prices.append(12)
                return sum(self.prices)

        @query
        def total(self) -> int:
            return sum(self.prices)

    return Orders


def sales(release: int) -> type[MethodMachine]:
    """Return a release of a machine. Version 2 has another price, and migrates the state."""

    class Sales(MethodMachine, version=release):
        if release == 1:

            def __init__(self) -> None:
                self.items: list[str] = []

            @command
            def sell(self, item: str) -> int:
                self.items.append(item)
                return 10 * len(self.items)

            @query
            def total(self) -> int:
                return 10 * len(self.items)
        else:

            def __init__(self) -> None:
                self.items = []
                self.revenue = 0

            @migration(2)
            def add_revenue(self) -> None:
                self.revenue += 10 * len(self.items) + 1

            @command
            def sell(self, item: str) -> int:
                self.items.append(item)
                if context.version() >= 2:
                    self.revenue += 12
                return self.total()

            @query
            def total(self) -> int:
                return self.revenue if context.version() >= 2 else 10 * len(self.items)

    return Sales


class Notes(SqliteMachine):
    """Has migrations, a constraint and a full-text index with external content."""

    migrations = (
        "CREATE TABLE notes (id INTEGER PRIMARY KEY AUTOINCREMENT, title UNIQUE, text)",
        "CREATE VIRTUAL TABLE search USING fts5 (text, content = notes, content_rowid = id)",
    )

    @command
    def add(self, title: str, text: str) -> int | None:
        added = self.db.execute("INSERT INTO notes VALUES (NULL, ?, ?)", (title, text)).lastrowid
        self.db.execute("INSERT INTO search (rowid, text) VALUES (?, ?)", (added, text))
        context.emit(added)
        return added

    @command
    def put(self, id: int, title: str) -> int:
        sql = "INSERT INTO notes VALUES (?, ?, '') ON CONFLICT (title) DO UPDATE SET text = ''"
        return self.db.execute(sql, (id, title)).rowcount

    @command
    def delete(self, title: str) -> int:
        return self.db.execute("DELETE FROM notes WHERE title = ?", (title,)).rowcount

    @query
    def titles(self) -> list[Any]:
        return self.db.execute("SELECT id, title FROM notes ORDER BY id").fetchall()

    @query
    def find(self, word: str) -> list[Any]:
        sql = "SELECT rowid, text FROM search WHERE search MATCH ? ORDER BY rank"
        return self.db.execute(sql, (word,)).fetchall()


class Journal(StateMachine):
    """A plain state machine."""

    def __init__(self) -> None:
        self.data = b""

    def apply(self, entry: Entry) -> int:
        self.data += entry.command
        return len(self.data)

    def query(self, request: Any) -> int:
        return self.data.count(request)

    def snapshot(self) -> BytesSnapshot:
        return BytesSnapshot(self.data)

    def restore(self, data: bytes) -> None:
        self.data = data


def ledger(release: int) -> type[Journal]:
    """Return a release of a plain state machine. The second stores each command twice."""

    class Ledger(Journal):
        def apply(self, entry: Entry) -> int:
            self.data += entry.command * release
            return len(self.data)

    return Ledger


def _statements(*statements: str) -> st.SearchStrategy[dict[str, Any]]:
    values = st.lists(
        st.integers(0, 5) | st.sampled_from([2**63, 1.5, "a"]), min_size=1, max_size=1
    )
    return st.builds(
        lambda sql, parameters: {"sql": sql, "parameters": parameters[: sql.count("?")]},
        st.sampled_from(statements),
        values,
    )


def subjects() -> list[Subject]:
    """Return all machines with the strategies of their arguments."""
    amounts, data = st.integers(1, 2), st.sampled_from([b"a", b"b", b"\xff\0"])
    entries = st.builds(Deposit, amounts) | st.builds(Withdrawal, amounts)
    plain = {"apply": data, "query": data}
    sql = {
        **{name: None for name in dir(Database) if Database.kind(name)},
        "execute": _statements(
            "CREATE TABLE IF NOT EXISTS t (n UNIQUE, r DEFAULT (random()))",
            "INSERT INTO t (n) VALUES (?) RETURNING r",
            "UPDATE t SET n = n + ?",
            "DELETE FROM t WHERE n < ?",
        ),
        "query": _statements("SELECT * FROM t ORDER BY n", "SELECT count(*) FROM t WHERE n > ?"),
    }
    return [
        Subject(Account, arguments={"book": {"entry": entries}}),
        Subject(Documents),
        Subject(Counter),
        Subject(Map),
        Subject(Locks),
        Subject(CountingQueue, arguments=dict.fromkeys(["ack", "extend", "release"])),
        Subject(visits(2), earlier=visits(1)),
        Subject(orders(2), earlier=orders(1), rolling=False),
        Subject(sales(2), earlier=sales(1)),
        Subject(Notes),
        Subject(Database, arguments=sql),
        Subject(Journal, arguments=plain),
        Subject(ledger(2), earlier=ledger(1), rolling=False, arguments=plain),
        *host_machines.subjects(),
        slow_queries.subject(),
        Subject(Shop),
    ]
