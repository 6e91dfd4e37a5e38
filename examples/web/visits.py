"""The state machine that the web examples use."""

from datetime import date

from consensus import MethodMachine, Refused, command, query

NAME_LENGTH_MAX = 100


class Visits(MethodMachine):
    """Counts the visits of each page on each day."""

    def __init__(self) -> None:
        self.counts: dict[tuple[str, date], int] = {}

    @command
    def record(self, page: str, day: date) -> int:
        if len(page) > NAME_LENGTH_MAX:
            raise Refused("the name of the page is too long")
        self.counts[page, day] = self.counts.get((page, day), 0) + 1
        return self.counts[page, day]

    @query
    def total(self, page: str) -> int:
        return sum(count for (each, _), count in self.counts.items() if each == page)
