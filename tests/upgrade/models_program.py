"""``python -m tests.upgrade.models_program DIRECTORY``: stores models without a private attribute.

The snapshot has such models, and the log has commands whose effects depend on them.
"""

import os
import sys

from pydantic import BaseModel

from consensus import MethodMachine, Replica, Table, command, query
from consensus.launcher.ports import free_addresses


class Ticket(BaseModel):
    _uses: int = 0


class Tickets(MethodMachine):
    def __init__(self):
        self.items = {}
        self.rows = Table()
        self.seen = []

    @command
    def issue(self, key):
        for place in self.items, self.rows:
            place[key] = Ticket()
            del place[key]._uses

    @command
    def look(self, key):
        self.seen.append([getattr(place[key], "_uses", None) for place in (self.items, self.rows)])
        return self.seen[-1]

    @query
    def history(self):
        return self.seen


def open_replica(directory):
    replica = Replica("a", {"a": free_addresses(1)[0]}, directory)
    return replica, replica.replicate(Tickets())


if __name__ == "__main__":
    replica, tickets = open_replica(sys.argv[1])
    replica.start()
    tickets.issue("snapshot")
    replica.save_snapshot()
    tickets.issue("log")
    tickets.look("snapshot")
    tickets.look("log")
    os._exit(0)  # a clean stop would write another snapshot
