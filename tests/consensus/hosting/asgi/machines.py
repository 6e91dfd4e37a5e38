"""The state machine of the web applications. The tests copy it next to ``apps.py``."""

from consensus import MethodMachine, Refused, command, query


class Seats(MethodMachine, halt_on_error=True):
    def __init__(self) -> None:
        self.taken: list[str] = []

    @command
    def take(self, seat: str) -> None:
        if seat in self.taken:
            raise Refused(f"{seat} is taken")
        if seat == "halt":
            raise KeyError(seat)
        self.taken.append(seat)

    @query
    def all(self) -> list[str]:
        return self.taken
