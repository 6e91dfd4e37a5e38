"""Histories in which commands push jobs, and defects that the invariant must find."""

from __future__ import annotations

import contextlib
from random import Random

import pytest

from consensus import MethodMachine, Refused, command, context, query
from consensus.errors import ConfigError
from consensus.machines.timers.pending import Timers
from consensus.testing.lifecycle import History, Lifecycle, Setup, Step, Subject, check_lifecycle
from consensus.testing.lifecycle.search import MACHINES_MAX
from statemachines import Queue, SqliteMachine, queue


class Sending:
    QUEUE = "Queue"  # the check at startup does not see this name

    @command
    def send(self, count: bool, fails: bool) -> None:
        for number in range(1 + count):
            context.push(self.QUEUE, number)
        if fails:
            raise Refused("undone")
        with contextlib.suppress(Refused):
            self.send(count, fails=True)

    @command
    def send_later(self) -> None:
        context.schedule(self.send, True, False, after=1)

    @query
    def read(self) -> None: ...


class Sender(Sending, MethodMachine): ...


class StoredSender(Sending, SqliteMachine): ...


MACHINES = "Sender", "StoredSender", "Queue"
SEEDS = [seed for seed in range(20) if Random(seed).randint(1, MACHINES_MAX) >= len(MACHINES)][:2]
"""The first seeds whose histories have all machines."""
SENDS = [
    Step("command", machine=name, method="send", arguments=arguments, timeout_s=30)
    for name in MACHINES[:2]
    for arguments in ({"count": True, "fails": False}, {"count": True, "fails": True})
]


def lifecycle():
    def subject(kind, *called):
        uncalled = [name for name in dir(kind) if kind.kind(name) and name not in called]
        return Subject(kind, arguments=dict.fromkeys(uncalled))

    senders = (subject(kind, "send", "send_later", "read") for kind in (Sender, StoredSender))
    return Lifecycle(*senders, subject(Queue, "pop", "size"))


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_jobs_survive_random_histories_with_a_small_queue(seed, monkeypatch):
    monkeypatch.setattr(queue, "ITEMS_MAX", 3)
    result = lifecycle().explore(seed, 30)
    assert result.violation is None
    assert {*result.history.setup.machines} == {*MACHINES}


@pytest.mark.slow
@pytest.mark.parametrize(("copies", "kind"), [(1, None), (0, "lost job"), (2, "surplus job")])
def test_a_lost_or_doubled_job_is_found(copies, kind, monkeypatch):
    add = Timers.add_job
    monkeypatch.setattr(Timers, "add_job", lambda *job: [add(*job) for _ in range(copies)])
    violation = lifecycle().replay(History(Setup(MACHINES), SENDS)).violation
    assert (violation and violation.kind) == kind


@pytest.mark.slow
@pytest.mark.parametrize(("machine", "steps"), [(Sender, SENDS[:2]), (StoredSender, SENDS[2:])])
def test_a_user_tests_a_machine_without_its_queue(machine, steps):
    history = History(Setup(), steps)
    with pytest.raises(ConfigError, match=r"pass skip_calls=\['Queue'\]"):
        check_lifecycle(machine, replay=history)
    check_lifecycle(machine, skip_calls=["Queue"], replay=history)
