"""The log entries with which members decide about a command that has failed.

``MemoryError`` and similar errors can come from the command's arguments or from one host. A member
that gets such an error pauses and proposes a vote. Paused members read the votes ahead of applying.
All members read the same votes in the same order, so they reach the same verdict:

- ``APPLIED`` if a member has applied the command. The failed members take that member's state.
- ``FAILED`` if all members have failed at their first attempt. It is an ordinary failed command.
- ``SKIPPED`` if an operator says so. This verdict replaces an earlier one.
- No verdict while a member has not voted, or is ``UNSURE``: it may have acknowledged the command.

A failed command keeps the most common effect of the voters, because a learner cannot send its state
to the others. A removed member need not vote if no other member has ever connected to it: the
command cannot have reached it. Both rules use only fields of the votes, which are empty in logs
from before release 0.5, so those votes keep their verdicts.

Machines never see these entries.
"""

from __future__ import annotations

import enum
import hashlib
import json
from collections import Counter
from collections.abc import Mapping
from typing import Any, Final

import attrs

from consensus.machines.outcomes.errors import FAILED_KEY, without_message
from consensus.node.layer import VOTE_PREFIX
from consensus.types import NodeId

PREFIX: Final = VOTE_PREFIX
"""Beginning of the entry. A JSON object with the fields of ``Vote`` follows."""
QUESTION: Final = b"\xffRYp"
"""Asks the leader for the index about which members are voting, or 0. A vote may follow."""
VOTE_BYTES_MAX: Final = 4096
"""Limits a vote's error. Paused members repeat their votes, and large ones would stall the log."""

NO_EFFECT: Final = ""
"""The effect of a command that has not run, or whose transaction was rolled back."""
UNKNOWN_EFFECT: Final = "unknown"
"""The effect on a state that cannot be hashed."""
FULL_EFFECT: Final = "applied"
"""The effect of a command that has succeeded."""


def effect_of(hashes: Mapping[str, str], timers: int | None) -> str:
    """Return one hash for a machine's state and timers, by which members compare failures."""
    return hashlib.sha256(repr((sorted(hashes.items()), timers)).encode()).hexdigest()[:32]


class Outcome(enum.StrEnum):
    """What happened to a command."""

    APPLIED = "applied"
    FAILED = "failed"
    UNSURE = "unsure"
    """It has failed now, but the member may have applied it before a restart."""
    ABSTAINED = "abstained"
    """The member has never run it, and cannot now: it waits for the state of the others."""
    SKIPPED = "skipped"


@attrs.frozen
class Vote:
    """What one member says about the command at ``index``.

    Args:
        effect: the hash of the machine's state after the failure, or ``NO_EFFECT``.
        members: the members that must vote, as far as this member knows.
        skips: for ``SKIPPED``, 1 for the first decision of an operator, 2 for the next.
        is_learner: whether this member is a learner.
        never_connected: the removed members to which this member has never been connected.
        result: for ``FAILED``, the error, for members that do not run the command. It does not
            affect the verdict. Releases before 0.9 neither send nor read it.
    """

    index: int
    member: NodeId
    outcome: Outcome = attrs.field(converter=Outcome)
    effect: str = NO_EFFECT
    members: list[NodeId] = attrs.Factory(list)
    skips: int = 0
    is_learner: bool = False
    never_connected: list[NodeId] = attrs.Factory(list)
    result: dict[str, Any] | None = None

    def with_result(self, result: dict[str, Any], command_bytes_max: int) -> Vote:
        """Return the vote with an error, or with only the name of its class if it is too large."""
        for candidate in result, without_message(result) if FAILED_KEY in result else None:
            vote = attrs.evolve(self, result=candidate)
            if len(vote.encode()) <= min(VOTE_BYTES_MAX, command_bytes_max):
                return vote
        return self

    def encode(self) -> bytes:
        return PREFIX + json.dumps(attrs.asdict(self, recurse=False)).encode()

    @classmethod
    def decode(cls, command: bytes) -> Vote:
        """Read a command that begins with ``PREFIX``. Fields of later releases are ignored."""
        fields = json.loads(command[len(PREFIX) :])
        return cls(**{name: fields[name] for name in attrs.fields_dict(cls) if name in fields})


@attrs.frozen
class Verdict:
    """The group's decision about a command; see ``Vote``.

    Args:
        effect: what every member must have after the command, unless it was applied.
        decided_at: the index of the deciding vote.
    """

    outcome: Outcome = attrs.field(converter=Outcome)
    effect: str
    decided_at: int
    skips: int = 0


class Ballot:
    """The votes about one command, in log order."""

    def __init__(self) -> None:
        self.verdict: Verdict | None = None
        self.result: dict[str, Any] | None = None
        """The first error that a vote has included."""
        self.members: set[NodeId] = set()
        self._effects: dict[NodeId, str] = {}
        self._learners: set[NodeId] = set()
        self._never_connected: dict[NodeId, set[NodeId]] = {}
        """For each member that has voted, the removed members that it has never been connected
        to."""
        self._unsure: set[NodeId] = set()

    def add(self, vote: Vote, at_index: int) -> None:
        """Count the vote that is logged at ``at_index``."""
        if vote.outcome is Outcome.SKIPPED:
            if self.verdict is None or vote.skips > self.verdict.skips:
                self.verdict = Verdict(Outcome.SKIPPED, vote.effect, at_index, vote.skips)
        elif self.verdict is not None:
            return
        elif vote.outcome is Outcome.APPLIED:
            self.verdict = Verdict(Outcome.APPLIED, NO_EFFECT, at_index)
        else:
            # A member that was removed meanwhile counts: it may have acknowledged the command.
            self.members.update(vote.members)
            self._never_connected.setdefault(vote.member, set()).update(vote.never_connected)
            if vote.is_learner:
                self._learners.add(vote.member)
            if vote.outcome is Outcome.UNSURE:
                self._unsure.add(vote.member)
            elif vote.outcome is Outcome.FAILED:
                self._effects.setdefault(vote.member, vote.effect)
                self.result = self.result or vote.result
            if self._effects and not self.silent and not self.unsure:
                self.verdict = Verdict(Outcome.FAILED, self._common_effect(), at_index)

    def _common_effect(self) -> str:
        of_voters = [effect for name, effect in self._effects.items() if name not in self._learners]
        ((effect, _),) = Counter(of_voters or self._effects.values()).most_common(1)
        return effect

    @property
    def silent(self) -> list[NodeId]:
        """The members that have not voted, and that the command may have reached."""
        reports = self._never_connected.values()
        missing = self.members - self._never_connected.keys()
        return sorted(name for name in missing if not all(name in report for report in reports))

    @property
    def unsure(self) -> list[NodeId]:
        """The members that may have applied the command before a restart."""
        return sorted(self._unsure)
