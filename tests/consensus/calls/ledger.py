"""The machine of the tests of calls."""

import dataclasses
from datetime import date
from typing import Any

from consensus import MachineSet, MethodMachine, Refused, command, context, query
from statemachines import Locks, Queue, Semaphores


class Overdrawn(Refused):
    pass


class AuditError(Exception):
    pass


@dataclasses.dataclass(frozen=True)
class Booking:
    account: str
    balance: int
    day: date = date(2024, 2, 29)


class Ledger(MethodMachine):
    def __init__(self):
        self.balances = {}

    @command
    def book(self, account: str, amount: int = 1) -> int:
        balance = self.balances.get(account, 0) + amount
        if balance < 0:
            raise Overdrawn(account)
        self.balances[account] = balance
        context.emit(Booking(account, balance))
        return balance

    @command
    def announce(self, text: str, times: int = 1) -> None:
        for _ in range(times):
            context.emit(text)

    @command
    def echo(self, value: Any) -> Any:
        return value

    @command
    def audit(self, code: int) -> None:
        raise AuditError(code, "failed")

    @command
    def forbid(self) -> None:
        raise PermissionError("not yours")

    @query
    def balance(self, account: str) -> int:
        return self.balances[account]


def machines():
    return MachineSet(Ledger=Ledger(), Locks=Locks(), Queue=Queue(), Semaphores=Semaphores())
