"""The state of a ticket service: seats that are reserved, and then paid or released."""

from dataclasses import dataclass

from consensus import MethodMachine, Refused, Table, command, context, query, source_label

SEATS = range(1, 101)
RESERVATION_S = 600


@dataclass
class Ticket:
    seat: int
    guest: str
    paid: bool = False


class Tickets(MethodMachine, label=source_label(__name__), auto_switch=True):
    def __init__(self) -> None:
        self.tickets: Table[int, Ticket] = Table()

    @command
    def reserve(self, seat: int, guest: str) -> None:
        if seat not in SEATS or seat in self.tickets:
            raise Refused("this seat is not available")
        self.tickets[seat] = Ticket(seat, guest)
        context.schedule(self.expire, seat, after=RESERVATION_S, key=seat)

    @command
    def pay(self, seat: int) -> None:
        ticket = self.tickets.get(seat)
        if ticket is None or ticket.paid:
            raise Refused("this seat has no unpaid reservation")
        ticket.paid = True
        context.cancel(seat)
        context.emit(ticket)

    @command
    def expire(self, seat: int) -> None:
        del self.tickets[seat]

    @query
    def taken(self) -> list[Ticket]:
        return list(self.tickets.values())
