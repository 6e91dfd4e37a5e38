"""The lifecycle test finds tokens and event positions that repeat after a restore."""

import pytest

from consensus.member.machine import GroupMachine
from consensus.testing.lifecycle import Setup, Step, Subject
from statemachines import Locks
from tests.lifecycle.machines import Documents
from tests.lifecycle.verdicts import verdict
from tests.mutation import Mutant

pytestmark = pytest.mark.slow

NO_JUMP = Mutant("no jump", GroupMachine.note_restore, "time_ms, kept", "0, kept")
FIXED_JUMP = Mutant(
    "the same jump at each restore", GroupMachine.note_restore, "time_ms, kept", "9, kept"
)


@pytest.mark.parametrize("mutant", [None, NO_JUMP, FIXED_JUMP], ids=["correct", "none", "fixed"])
@pytest.mark.parametrize(
    ("machine", "method", "arguments", "violation"),
    [
        (Locks, "acquire", {"owner": "me", "ttl_ms": 10**6}, "repeated token"),
        (Documents, "store", {"value": 1}, "repeated position"),
    ],
    ids=["tokens", "positions"],
)
def test_two_restores(machine, method, arguments, violation, mutant, monkeypatch):
    def call(name):
        named = {"name": name, **arguments}
        return Step(
            "command", machine=machine.__name__, method=method, arguments=named, timeout_s=30
        )

    if mutant:
        mutant.apply(monkeypatch)
    restore = Step("restore", size=1)
    steps = (
        call("a"),
        Step("backup"),
        call("b"),
        restore,
        Step("backup"),
        call("lost"),
        restore,
        call("d"),
    )
    found = verdict(Subject(machine), *steps, setup=Setup(size=1, founders=1))
    assert found == (violation if mutant else "correct")
