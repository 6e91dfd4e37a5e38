"""The state of a ticket service: seats that are reserved, and then paid or released."""

from dataclasses import dataclass

from consensus import MachineSet, MethodMachine, Refused, Table, command, context, query
from statemachines import Queue

SEATS = range(1, 101)
RESERVATION_S = 600


@dataclass
class Ticket:
    seat: int
    guest: str
    paid: bool = False


class Tickets(MethodMachine):
    def __init__(self) -> None:
        self.tickets: Table[int, Ticket] = Table(unique=["guest"])

    @command
    def reserve(self, seat: int, guest: str) -> None:
        if seat not in SEATS or seat in self.tickets:
            raise Refused("this seat is not available")
        self.tickets[seat] = Ticket(seat, guest)
        context.schedule(self.expire, seat, after=RESERVATION_S, key=("expire", seat))

    @command
    def pay(self, seat: int) -> None:
        ticket = self.tickets.get(seat)
        if ticket is None or ticket.paid:
            raise Refused("this seat has no unpaid reservation")
        ticket.paid = True
        context.cancel(("expire", seat))
        context.push("mails", {"seat": seat, "guest": ticket.guest})

    @command
    def expire(self, seat: int) -> None:
        del self.tickets[seat]

    @query
    def taken(self) -> list[Ticket]:
        return list(self.tickets.values())


def machines() -> MachineSet:
    return MachineSet(Tickets=Tickets(), mails=Queue())
