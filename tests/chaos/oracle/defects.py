"""Machines with one defect each."""

import itertools
import json
import time
import uuid
from collections import defaultdict
from decimal import Decimal

from chaos.workloads.ledgers import Ledger
from consensus import MachineSet, Refused, command, context, query
from examples.bank import Bank
from examples.counter import Counter
from examples.tickets.tickets import Ticket, Tickets
from statemachines import Queue
from tests.chaos.oracle.machines import Box, Fund, PlainCounter, Plant, Room, TableInventory, Tally

AMOUNTS = []
NUMBERS = itertools.count(1)


class MisspeltQuery(Counter):
    @query
    def read(self) -> int:
        return self.valeu


class MisspeltPlainQuery(PlainCounter):
    def query(self, request):
        return self.valeu


class RenamedParameter(TableInventory):
    """The clients still pass ``count``."""

    @command
    def sell(self, item: str, number: int) -> int:
        return super().sell(item, number)


class GlobalState(Counter):
    @command
    def add(self, amount: int) -> int:
        AMOUNTS.append(amount)  # raftyard: allow
        return sum(AMOUNTS)

    @query
    def read(self) -> int:
        return sum(AMOUNTS)


class KeysRestoredAsText(Tally):
    def load_state(self, state):
        self.counts = defaultdict(int, state)


class CacheNotRestored(Tally):
    """All members have the same hash, and only the query of a restarted member is wrong."""

    def __init__(self):
        super().__init__()
        self.total = 0

    @command
    def add(self, amount: int) -> int:
        self.counts[amount] += 1
        self.total += amount
        return super().read()

    @query
    def read(self) -> int:
        return self.total


class QueryChangesState(Counter):
    @query
    def read(self) -> int:
        self.last_read = time.time()  # raftyard: allow
        return self.value


class FloatFund(Fund):
    @command
    def give(self, amount: Decimal) -> Decimal:
        return super().give(Decimal(float(amount)))


class ValuesAsText(Box):
    @command
    def swap(self, value, number: int):
        return super().swap(json.loads(json.dumps(value, default=repr, skipkeys=True)), number)


class OrderOfSet(Room):
    @command
    def dismiss(self) -> str:
        if not self.guests:
            raise Refused("empty")
        return self.guests.pop()  # raftyard: allow


class TimerReadsClock(Plant):
    @command
    def poll(self) -> None:
        self.polled_at = time.time()  # raftyard: allow


class TimerInWrongUnit(Tickets):
    @command
    def reserve(self, seat: int, guest: str) -> None:
        super().reserve(seat, guest)
        context.schedule(self.expire, seat, after=600 / 1000, key=("expire", seat))


class DoubleBooking(Tickets):
    @command
    def reserve(self, seat: int, guest: str) -> None:
        self.tickets[seat] = Ticket(seat, guest)


def timer_in_wrong_unit():
    return MachineSet(Tickets=TimerInWrongUnit(), mails=Queue())


def double_booking():
    return MachineSet(Tickets=DoubleBooking(), mails=Queue())


class RandomRows(TableInventory):
    @command
    def deliver(self, item: str, count: int) -> int:
        self.pieces["last delivery"] = [uuid.uuid4()]  # raftyard: allow
        return super().deliver(item, count)


class EventBeforeChange(Ledger):
    @command
    def add(self, token: str) -> int:
        context.emit([self.count, token])
        self.count += 1
        return self.count


class GlobalEventNumbers(Ledger):
    @command
    def add(self, token: str) -> int:
        self.count = next(NUMBERS)  # raftyard: allow
        context.emit([self.count, token])
        return self.count


class MissingConstraint(Bank):
    migrations = (
        "CREATE TABLE accounts (name TEXT PRIMARY KEY, balance INTEGER)",
        Bank.migrations[1],
    )


class ReplacedAccount(Bank):
    @command
    def open(self, name: str, balance: int) -> None:
        self.db.execute("INSERT OR REPLACE INTO accounts VALUES (?, ?)", (name, balance))
