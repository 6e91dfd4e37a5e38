"""The accounts as a machine with methods."""

from benchmarks.library.clients.data import ACCOUNTS, BALANCE, NOTE
from consensus import MethodMachine, command, query


class Bank(MethodMachine):
    """Keeps only the latest notes, so that its state does not grow."""

    def __init__(self) -> None:
        self.balances = [BALANCE] * ACCOUNTS
        self.notes = [NOTE] * ACCOUNTS
        self.entries = 0

    @query
    def note(self, account: int) -> str:
        return self.notes[account]

    @query
    def totals(self) -> tuple[int, int]:
        return sum(self.balances), self.entries

    @command
    def insert(self, note: str) -> None:
        self.notes[self.entries % ACCOUNTS] = note
        self.entries += 1

    @command
    def transfer(self, source: int, target: int, note: str) -> None:
        self.balances[source] -= 1
        self.balances[target] += 1
        self.insert(note)
