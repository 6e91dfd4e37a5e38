"""Fencing tokens and event positions do not repeat after a restore.

The models follow the members' jumps, so comparing results with them cannot show a repetition. These
invariants compare each group with all groups that it has replaced.
"""

from __future__ import annotations

from functools import partial

from consensus.errors import EventsCompacted
from consensus.member.node import Node
from consensus.services.events.history import EVENTS_MAX
from consensus.testing.lifecycle.history import Violation
from consensus.testing.lifecycle.invariants import check_log
from consensus.testing.lifecycle.registry import invariant
from consensus.testing.lifecycle.replay import ModelReplay
from consensus.testing.lifecycle.run import Run


@invariant
def tokens_do_not_repeat(run: Run, replay: ModelReplay) -> None:
    records = run.records
    for name, issued in replay.tokens.items():
        earlier = records.earlier_tokens.get(name, 0)
        for token, index in issued.items():
            if index > records.first_index and 0 < token <= earlier:
                details = f"{name} issued {token} at index {index}, and {earlier} before a restore"
                raise Violation(11, "repeated token", details)
        records.tokens[name] = max(issued)


@invariant
def positions_do_not_repeat(run: Run, replay: ModelReplay) -> None:
    """A position from before a restore has its old event and resumes after it, or is rejected."""
    records, replica = run.records, next(iter(run.group.replicas.values()))
    for name, model in replay.models.items():
        if not model.events:
            continue
        positions = replica._run(partial(_positions_after, name, 0))
        if positions is None or len(positions) != len(model.events):
            continue  # the history is incomplete, or the model cannot see the events
        kept = sum(index <= records.first_index for index, _ in model.events)
        for earlier in records.earlier_positions.get(name, ()):
            expected = None
            if earlier in positions[:kept]:
                expected = [each for each in positions if each > earlier]
            if replica._run(partial(_positions_after, name, earlier)) != expected:
                check_log(run, replay)
                verdict = "is accepted" if expected is None else "does not resume"
                details = f"the position {earlier} of {name} from before a restore {verdict}"
                raise Violation(11, "repeated position", details)
        records.positions[name] = set(positions)


async def _positions_after(name: str, after: int, node: Node) -> list[int] | None:
    """Return the positions that a subscriber would receive, or None if it would be rejected."""
    try:
        return [position for position, _ in node.group.events(name, after, EVENTS_MAX)]
    except EventsCompacted:
        return None
