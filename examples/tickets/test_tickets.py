"""Tests of the ticket service, on a plain object and on three members."""

import pytest
from tickets import RESERVATION_S, Ticket, Tickets

from consensus import Refused
from statemachines import Queue


def test_a_seat_is_reserved_once():
    tickets = Tickets()
    tickets.reserve(1, "ada")
    with pytest.raises(Refused):
        tickets.reserve(1, "grace")


def test_only_unpaid_seats_expire_after_a_crash(replica_group):
    group = replica_group(Tickets, {"mails": Queue})
    tickets = group.proxy(Tickets)
    tickets.reserve(1, "ada")
    tickets.reserve(2, "grace")
    tickets.pay(1)
    group.stop(group.leader(), crash=True)
    group.advance(RESERVATION_S + 1)
    assert tickets.taken() == [Ticket(1, "ada", paid=True)]
    assert group.proxy(Queue, "mails").pop()["item"] == {"seat": 1, "guest": "ada"}
