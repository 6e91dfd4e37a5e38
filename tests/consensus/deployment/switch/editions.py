"""Editions of a program without class arguments."""

import re

from tests.waiting import wait_until_sync

COUNTER = """
from consensus import MethodMachine, command, query


class Counter(MethodMachine):
    def __init__(self) -> None:
        self.value = 0

    @command
    def add(self, amount: int) -> int:
        self.value += amount
        return self.value

    @query
    def read(self) -> int:
        return self.value
"""
DOUBLING = COUNTER.replace("+= amount", "+= 2 * amount")
COMMENTED = f"{COUNTER}\n    @query  # no command uses it\n    def zero(self):\n        return 0\n"
NOTES = """
from consensus import command, context, query
from statemachines import SqliteMachine


class Notes(SqliteMachine):
    migrations = ["CREATE TABLE notes (text)"]

    @command
    def add(self) -> None:
        self.db.execute("INSERT INTO notes (text) VALUES ('old')")
        context.emit("added")

    @query
    def texts(self):
        return [row[0] for row in self.db.execute("SELECT text FROM notes")]
"""


def outcome(group):
    """Wait until all members serve, or one names a member to start with another program."""
    found = []

    def is_decided():
        members = [each._started().runner.node.group for each in group.replicas.values()]
        if all(each.gate.is_settled for each in members):
            return True
        for replica in group.replicas.values():
            for problem in replica.status().problems:
                if "Nothing is lost" in problem.text:
                    found.extend(
                        re.findall(r"[Ss]tart (\w) with the program '(\w+)'", problem.text)
                    )
        return len(found) > 20  # the advice has lasted

    wait_until_sync(is_decided, 30)
    return found[-1] if len(found) > 20 else None
