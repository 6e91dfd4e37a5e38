"""The machines of the soak test. Their state has a constant size."""

from dataclasses import dataclass
from datetime import timedelta
from typing import Final

from consensus import MachineSet, MethodMachine, Table, command, context, query
from statemachines import Database

ROWS: Final = 2000


@dataclass
class Item:
    description: str
    sold: int = 0


class Shop(MethodMachine):
    def __init__(self) -> None:
        self.items: Table[int, Item] = Table()
        for item in range(ROWS):
            self.items[item] = Item("x" * 100)

    @command
    def sell(self, item: int) -> int:
        self.items[item].sold += 1
        return self.items[item].sold

    @command
    def announce(self, item: int | str) -> None:
        context.emit(item)

    @command
    def announce_later(self, item: int) -> None:
        context.schedule(self.announce, item, after=timedelta(seconds=1), key=item)

    @query
    def sold(self, item: int) -> int:
        return self.items[item].sold


def machines() -> MachineSet:
    return MachineSet(Shop=Shop(), Database=Database())
