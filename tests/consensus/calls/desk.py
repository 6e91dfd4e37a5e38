"""A state machine whose commands show their metadata."""

from consensus import MethodMachine, Refused, command, context, query


class Desk(MethodMachine):
    def __init__(self):
        self.count = 0

    @command
    def sign(self, paper=None, meta=None) -> dict:
        self.count += 1
        return context.metadata()

    @command
    def sell(self, item: str) -> int:
        self.count += 1
        context.emit({"item": item, "traceparent": context.metadata().get("traceparent", "")})
        return self.count

    @command
    def remind(self) -> None:
        context.schedule(self.announce, after=60)

    @command
    def announce(self) -> None:
        context.emit(context.metadata())

    @command
    def fail(self, text: str, refuse: bool = False) -> None:
        raise (Refused if refuse else KeyError)(text)

    @query
    def signed(self) -> int:
        return self.count
