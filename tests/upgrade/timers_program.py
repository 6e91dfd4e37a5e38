"""A member of any release. For each line of input it runs a command and prints how often it rang.

The line ``set`` also sets a timer, if the member's release has timers.
"""

import sys

from consensus import MethodMachine, Replica, command, context


class Alarm(MethodMachine):
    def __init__(self):
        self.rung = 0

    @command
    def touch(self, sets_timer: bool) -> int:
        if sets_timer and hasattr(context, "schedule"):
            context.schedule(self.ring, after=0)
        return self.rung

    @command
    def ring(self) -> None:
        self.rung += 1


if __name__ == "__main__":
    directory, own, *members = sys.argv[1:]
    replica = Replica(own, members, directory, timeout_s=60)
    alarm = replica.replicate(Alarm())
    with replica:
        for line in sys.stdin:
            print(alarm.touch(line.strip() == "set"), *replica.status().problems, flush=True)
