"""``python -m tests.upgrade.replays.member NAME DIRECTORY ADDRESS...`` runs in any release.

For each line of input, it logs a command and prints the releases under which all commands have run.
"""

import json
import sys

from consensus import MethodMachine, Replica, command, context


class Journal(MethodMachine):
    def __init__(self):
        self.minors = []

    @command
    def write(self):
        self.minors.append(context.release()[1])
        return self.minors


if __name__ == "__main__":
    name, directory, *addresses = sys.argv[1:]
    replica = Replica(name, dict(zip("abc", addresses, strict=True)), directory, timeout_s=60)
    journal = replica.replicate(Journal())
    replica.start()
    for _ in sys.stdin:
        print(json.dumps(journal.write()), flush=True)
