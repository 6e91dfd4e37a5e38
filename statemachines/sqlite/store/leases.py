"""The queue of the transactions that want to write. It is part of the replicated state.

The first transaction in the queue has the lease. While a transaction has the lease, no other write
reaches the database: a write either waits in the queue, or ends that lease. A ticket never returns
to the queue. So a transaction that still has the lease at its commit has seen the latest write.
"""

from __future__ import annotations

from itertools import takewhile
from operator import attrgetter
from typing import Final, NamedTuple

from statemachines.sqlite.protocol import Status

QUEUE_LENGTH_MAX: Final = 1_000


class Place(NamedTuple):
    """A place in the queue. Times are those of ``Entry.clock_ms``.

    Args:
        ticket: a random name, chosen by the client.
        shared: the lease is for one statement, which runs at its commit. It can be held together
            with other shared leases.
        expires_ms: from then on, another writer can remove the lease.
        deadline_ms: the limit for renewals.
    """

    ticket: str
    shared: bool
    expires_ms: int
    deadline_ms: int


Queue = tuple[Place, ...]


def holder(queue: Queue) -> str | None:
    """Return the ticket that has an exclusive lease."""
    return queue[0].ticket if queue and not queue[0].shared else None


def without(queue: Queue, ticket: str | None) -> Queue:
    return tuple(lease for lease in queue if lease.ticket != ticket)


def without_expired(queue: Queue, now_ms: int, caller: str | None) -> Queue:
    """Remove the expired leases, except that of the caller."""
    return tuple(lease for lease in queue if lease.expires_ms > now_ms or lease.ticket == caller)


def renewed(queue: Queue, ticket: str, expires_ms: int) -> Queue:
    return tuple(
        lease._replace(expires_ms=min(expires_ms, lease.deadline_ms))
        if lease.ticket == ticket
        else lease
        for lease in queue
    )


def blockers(queue: Queue, ticket: str) -> list[Place] | None:
    """Return the leases for which a ticket waits, or None if the ticket is not in the queue."""
    for index, lease in enumerate(queue):
        if lease.ticket == ticket:
            return [each for each in queue[:index] if not (each.shared and lease.shared)]
    return None


def status_of(queue: Queue, ticket: str) -> Status:
    """Return whether a ticket has the lease, waits for it, or is not in the queue."""
    found = blockers(queue, ticket)
    return Status.LOST if found is None else Status.WAITING if found else Status.GRANTED


def changed_turns(before: Queue, after: Queue) -> set[str]:
    """Return the tickets that have another ``status_of`` in the second queue."""
    return {ticket for ticket, _ in _turns(before) ^ _turns(after)}


def _turns(queue: Queue) -> set[tuple[str, bool]]:
    """Return each ticket, and whether it has the lease."""
    granted = len(list(takewhile(attrgetter("shared"), queue))) or 1
    return {(place.ticket, index < granted) for index, place in enumerate(queue)}
