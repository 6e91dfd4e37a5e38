"""Leader election for applications, independent of the leader of the Raft group.

A leader that was paused may not know that it was replaced. Like a fencing token (see
``statemachines.lock``), it must send its term with every write, and the receiver must refuse terms
that are smaller than the largest it has seen.
"""

from __future__ import annotations

import json
from typing import Any, Final

from consensus import command, context, query
from consensus.machines.signatures.encoding import call_endings
from statemachines.checks import check_text, check_ttl_ms, check_value
from statemachines.holders import HolderMachine

DATA_BYTES_MAX: Final = 4096
"""Largest data of a candidate, in bytes of JSON."""


class Elections(HolderMachine):
    """Leader elections for your own processes, identified by name.

    ::

        elections = replica.replicate(Elections())
        with replica:
            mine = elections.campaign(
                election="billing", candidate="host-1", ttl_ms=5_000, data="10.0.0.1:80"
            )
            if mine["leads"]:  # renew well within ttl_ms
                elections.heartbeat(election="billing", term=mine["term"])

    Guarantees: an election has at most one leader, terms strictly increase, and candidates become
    leader in the order in which they joined the queue. To keep its position, a leader must call
    ``heartbeat``, and a candidate must call ``campaign`` again, before its ``ttl_ms`` expires.
    """

    _raftyard_renewals = call_endings("heartbeat")
    _raftyard_releases = call_endings("resign", "withdraw")
    thing = "election"
    grant = "term"

    @command
    def campaign(
        self, election: str, candidate: str, ttl_ms: int, data: Any = None
    ) -> dict[str, Any]:
        """Become leader, or wait in the queue of candidates.

        A leader should renew with ``heartbeat``. In a busy group, ``campaign`` waits behind other
        commands, and the leadership can expire meanwhile; ``heartbeat`` goes ahead of them.

        Args:
            election: name of the election.
            candidate: name of the candidate, unique to one process.
            ttl_ms: how long the caller stays leader or candidate if it makes no further call.
            data: a value to publish while this candidate is the leader, such as its address.

        Returns:
            A dictionary. If ``leads`` is true, it has ``term`` and ``expires_ms``. Otherwise it has
            ``leader``, the leader's ``data`` and ``expires_ms``, and this candidate's ``place`` in
            the queue (1 is next).
        """
        check_text("election", election)
        check_text("candidate", candidate)
        check_ttl_ms("ttl_ms", ttl_ms)
        text = check_value("data", data, DATA_BYTES_MAX)
        standing = self.ask(election, candidate, ttl_ms, ttl_ms, text)
        if standing["held"]:
            return {
                "leads": True,
                "term": standing["token"],
                "expires_ms": standing["expires_ms"],
            }
        return {
            "leads": False,
            "leader": standing["holder"],
            "data": standing["data"],
            "expires_ms": standing["expires_ms"],
            "place": standing["place"],
        }

    @command
    def heartbeat(self, election: str, term: int, candidate: str | None = None) -> dict[str, Any]:
        """Extend the leadership by another ``ttl_ms``, and return ``expires_ms``.

        Raises ``Refused`` if the caller is no longer the leader.

        If you pass ``candidate``, it must be the one that got the term.
        """
        self.check_owner(check_text("election", election), term, candidate)
        return {"expires_ms": context.epoch_ms(self.renew_by(election, term).expires_ms)}

    @command
    def resign(self, election: str, term: int, candidate: str | None = None) -> dict[str, Any]:
        """Give up the leadership, and return the next ``leader``, which may be None.

        Raises ``Refused`` if the caller is no longer the leader.
        """
        self.check_owner(check_text("election", election), term, candidate)
        return {"leader": self.release_by(election, term)}

    @command
    def withdraw(self, election: str, candidate: str) -> dict[str, Any]:
        """Remove ``candidate`` from the queue.

        In the result, ``stood`` says whether it was in the queue.
        """
        left = self.leave(check_text("election", election), check_text("candidate", candidate))
        return {"stood": left}

    @query
    def observe(self, election: str) -> dict[str, Any] | None:
        """Return the current state of an election, or None if it has no leader.

        The result contains ``leader``, ``term``, ``data``, ``expires_ms`` and ``candidates``.
        """
        found = self.describe(check_text("election", election))
        if found is None:
            return None
        holder, waiters = found
        return {
            "leader": holder.owner,
            "term": holder.token,
            "data": json.loads(holder.data),
            "expires_ms": context.epoch_ms(holder.expires_ms),
            "candidates": waiters,
        }
