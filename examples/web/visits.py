"""The machine of the web examples."""

from datetime import date

from consensus import MethodMachine, command, query, source_label


class Visits(MethodMachine, label=source_label(__name__)):
    """Counts the visits of each page on each day."""

    def __init__(self) -> None:
        self.counts: dict[tuple[str, date], int] = {}

    @command
    def record(self, page: str, day: date) -> int:
        self.counts[page, day] = self.counts.get((page, day), 0) + 1
        return self.counts[page, day]

    @query
    def total(self, page: str) -> int:
        return sum(count for (each, _), count in self.counts.items() if each == page)
