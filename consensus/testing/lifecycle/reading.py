"""Serializable queries on all members, during the other steps of a history.

They need no leader and no vote, so they see each state that a member exposes, however briefly.
"""

from __future__ import annotations

import contextlib
import itertools
import queue
from functools import partial
from typing import Final

from consensus.testing.lifecycle.callers import CallTarget, replica
from consensus.testing.lifecycle.calls import attempt
from consensus.testing.lifecycle.records import RecordedCall, Records
from consensus.testing.lifecycle.registry import operation
from consensus.testing.lifecycle.run import Run, Skip
from consensus.types import Consistency

INTERVAL_S: Final = 0.05
TIMEOUT_S: Final = 0.01
"""It is too short for a second attempt, so a member that refuses queries delays no other."""


@operation(20)
def keep_reading(run: Run) -> None:
    """Keep querying the members in turn, and query each member as soon as it has started."""
    if run.records.unread is not None:
        raise Skip
    run.records.unread = unread = queue.Queue[tuple[str, str]]()
    run.readers.append(run.begin("reader", partial(_read, run, run.records, unread), ends=False))


def _read(run: Run, records: Records, unread: queue.Queue[tuple[str, str]]) -> None:
    answers: dict[tuple[str, str, str], object] = {}
    for turn in itertools.count():
        try:
            name, machine = unread.get(timeout=INTERVAL_S)
        except queue.Empty:
            places = list(itertools.product(run.group.names, run.subjects))
            name, machine = places[turn % len(places)]
        if records.is_closed.is_set():
            return
        with contextlib.suppress(Skip):
            call = _query(run, name, machine, turn)
            # Each recorded call is compared with all states of the model, so omit repetitions.
            key = name, machine, call.method
            if call.answers and answers.get(key) != call.answers[0].exact:
                answers[key] = call.answers[0].exact
                records.calls.append(call)


def _query(run: Run, name: str, machine: str, turn: int) -> RecordedCall:
    subject, member = run.subjects[machine], run.members.get(name)
    methods = subject.methods("query")
    if not (methods and member and name in run.group.replicas) or member.has_lost_disk:
        raise Skip
    method = methods[turn % len(methods)]
    arguments = subject.examples[method].drawn()[0]
    if not subject.is_in_earlier(method, arguments):
        raise Skip
    place = list(run.subjects).index(machine)
    target = CallTarget(run.group, name, subject, place, TIMEOUT_S, Consistency.SERIALIZABLE)
    call = RecordedCall(machine, method, arguments, False, run.moment(), is_linearizable=False)
    call.via = f"the constant reader of {name}"
    return attempt(run, replica(target), call)
