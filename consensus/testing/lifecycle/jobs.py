"""Compares the jobs that the models' commands have pushed with those that a member has."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from consensus.machines.signatures.encoding import decode_call
from consensus.machines.timers.jobs import PUSH
from consensus.machines.timers.pending import Timer
from consensus.member.node import Node
from consensus.testing.lifecycle.history import Violation


class PushedJob(NamedTuple):
    """A job that the command at the index ``at`` has pushed. ``item`` is JSON."""

    queue: str
    at: int
    item: str

    @classmethod
    def of_change(cls, index: int, text: str) -> PushedJob:
        queue, call, _ = json.loads(text.removeprefix(PUSH))
        return cls(queue, index, _item_of(call))

    @classmethod
    def of_timer(cls, queue: str, timer: Timer) -> PushedJob:
        return cls(queue, int(timer.key.split(":")[1]), _item_of(timer.call))

    def __str__(self) -> str:
        return f"the job {self.item:.100} for {self.queue} of the command at index {self.at}"


def _item_of(call: str) -> str:
    return json.dumps(next(iter(decode_call(call.encode()).arguments.values())), sort_keys=True)


async def waiting_jobs(node: Node) -> list[PushedJob]:
    """Return the jobs that have not entered their queues on a member."""
    return [
        PushedJob.of_timer(queue, timer)
        for queue, timers in node.group.schedule_service.state.timers.items()
        for timer in timers.pending.values()
        if timer.is_job
    ]


def check_jobs(member: str, pushed: Iterable[PushedJob], found: Iterable[PushedJob]) -> None:
    """Raise a ``Violation`` unless a member has each pushed job once, and no other."""
    expected, present = Counter(pushed), Counter(found)
    if lost := expected - present:
        raise Violation(10, "lost job", f"{member} is missing {min(lost)}")
    if surplus := present - expected:
        raise Violation(10, "surplus job", f"{member} has {min(surplus)} once too often")
