"""A state machine whose capacity does not depend on the speed of the host."""

import time

from consensus import MethodMachine, command


class Sleeper(MethodMachine):
    def __init__(self) -> None:
        self.calls = 0

    @command
    def work(self, duration_s: float) -> None:
        time.sleep(duration_s)
        self.calls += 1
