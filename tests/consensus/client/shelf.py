"""A machine whose module imports only what a user's module would."""

import dataclasses

from consensus import MethodMachine, Refused, Table, command, context, query


@dataclasses.dataclass(frozen=True)
class Item:
    name: str


class Shelf(MethodMachine):
    def __init__(self):
        self.items = Table()

    @command
    def put(self, name: str) -> int:
        if not name:
            raise Refused("an item needs a name")
        self.items[len(self.items)] = Item(name)
        context.emit(name)
        return len(self.items) - 1

    @query
    def item(self, position: int) -> str:
        return self.items[position].name
