"""A member joins while the leader's snapshots fail. A replay would give it another state."""

import errno
import os
import sqlite3
import time

import pytest

from consensus import (
    MethodMachine,
    StateMachine,
    StateSnapshot,
    StorageError,
    command,
    query,
)
from consensus.engines.native.driver import Driver
from consensus.engines.native.snapshots import streams
from consensus.problems import Code
from consensus.statemachine import SLICE_S, releasing
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

WAIT_S = 60
REPLAY = "applies the whole log"


def full_disk():
    return OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), "/private/name")


def hidden_full_disk():
    error = TypeError("private")
    error.__context__ = full_disk()
    return error


class Fault:
    """Raises ``error()`` while that is set."""

    def __init__(self, error=None):
        self.error, self.attempts, self.unreleased = error, 0, 0

    def hit(self):
        if error := self.error:
            self.attempts += 1
            raise error()


def plain(tax, fault, place):
    class Snapshot(StateSnapshot):
        def __init__(self, gross):
            self.gross = gross
            fault.unreleased += 1

        def release(self):
            fault.unreleased -= 1

        def freeze_steps(self):
            if place == "freeze_steps":
                fault.hit()
            if place == "late step":
                for _ in range(10):
                    time.sleep(SLICE_S)
                    yield None
                fault.hit()

        def chunks(self):
            if place == "chunks":
                fault.hit()
            yield self.gross

    class Prices(StateMachine):
        gross = b""

        def apply(self, entry):
            self.gross = b"%d" % (int(entry.command) + tax)

        def query(self, request):
            return int(self.gross)

        def snapshot(self):
            if place == "snapshot":
                fault.hit()
            return None if place == "nowhere" else Snapshot(self.gross)

        def restore(self, data):
            self.gross = data

    return Prices


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr(streams, "RETRY_S", 0.02)
    monkeypatch.setattr(streams, "LASTING_S", 0.3)


def join_plain(replica_group, fault, place):
    group = replica_group(plain(7, fault, place), size=1, ports=True, timeout_s=WAIT_S)
    group.callers["a"][0].propose(b"100")
    group.join("b", machines=(plain(19, Fault(), "never"),), wait=False)
    return group


def answer_after_join(group):
    wait_until_sync(
        lambda: not any(it.learner for it in group.replicas["a"].list_members()), WAIT_S
    )
    wait_until_sync(lambda: not group.replicas["b"].status().problems, WAIT_S)
    return group.callers["b"][0].query(b"")


def warnings_of(status):
    return [each for each in status().problems if each.code is Code.TASK_FAILING]


def first_warning(status):
    found = []
    wait_until_sync(lambda: found.extend(warnings_of(status)) or found, WAIT_S)
    return found[0]


@pytest.mark.parametrize(
    ("place", "error", "named"),
    [
        ("snapshot", full_disk, "OSError: No space left on device"),
        ("freeze_steps", MemoryError, "MemoryError"),
        ("late step", MemoryError, "MemoryError"),
        ("snapshot", sqlite3.OperationalError, "OperationalError"),
        ("snapshot", hidden_full_disk, "OSError: No space left on device"),
        ("chunks", full_disk, "OSError: No space left on device"),
        ("chunks", lambda: StorageError("private"), "StorageError"),
        ("engine", lambda: TypeError("private"), "TypeError"),
        ("engine", lambda: KeyError("private"), "KeyError"),
    ],
)
def test_the_member_waits_however_long_the_error_lasts(
    replica_group, monkeypatch, caplog, place, error, named
):
    fault, meta_at = Fault(error), Driver._meta_at
    if place == "engine":
        monkeypatch.setattr(Driver, "_meta_at", lambda *args: fault.hit() or meta_at(*args))
    group = join_plain(replica_group, fault, place)
    wait_until_sync(lambda: fault.attempts > 20, WAIT_S)
    warning = first_warning(group.replicas["a"].status)
    assert f"b cannot catch up, because a cannot make a snapshot for it: {named}." in warning
    fault.error = None
    assert answer_after_join(group) == 107
    assert caplog.text.count("no snapshot can be sent") == 1
    assert "interrupted" not in caplog.text
    wait_until_sync(lambda: fault.unreleased == 0, WAIT_S)
    wait_until_sync(lambda: not warnings_of(group.replicas["a"].status), WAIT_S)


def test_commands_continue_after_an_error_in_a_late_step_of_a_regular_snapshot(replica_group):
    fault = Fault(MemoryError)
    group = replica_group(plain(7, fault, "late step"), size=1, timeout_s=WAIT_S)

    async def propose_during_snapshot(node):
        await node.propose(b"100", WAIT_S)
        _, snapshot = node.snapshot()
        with releasing(snapshot):
            await node.propose(b"200", WAIT_S)
            fault.error = None
            for read in snapshot.freeze_steps, snapshot.chunks:
                with pytest.raises(MemoryError):
                    list(read())

    group.replicas["a"]._run(propose_during_snapshot)


@pytest.mark.parametrize(
    ("place", "error"),
    [
        ("snapshot", NotImplementedError),
        ("chunks", TypeError),
        ("nowhere", None),
    ],
)
def test_the_log_is_replayed_if_the_machine_cannot_make_snapshots(
    replica_group, caplog, place, error
):
    group = join_plain(replica_group, Fault(error), place)
    assert answer_after_join(group) == 119
    assert caplog.text.count(REPLAY) == 1


def test_the_leader_stops_trying_for_a_member_that_has_left(replica_group):
    group = join_plain(replica_group, Fault(MemoryError), "snapshot")
    first_warning(group.replicas["a"].status)
    group.stop("b")
    group.problems()
    wait_until_sync(lambda: not warnings_of(group.replicas["a"].status), WAIT_S)


class Shop(MethodMachine, label="v1"):
    def __init__(self):
        self.sold = 0

    @command
    def sell(self) -> None:
        self.sold += 1

    @query
    def count(self) -> int:
        return self.sold


@pytest.mark.drill("MEMBERS.md#add-and-remove-members")
@pytest.mark.parametrize("remedy", ["Remove the cause on", "transfer the leadership"])
def test_a_join_continues_after_either_remedy(replica_group, monkeypatch, caplog, remedy):
    fault, freeze = Fault(), Driver._freeze

    def failing(driver):
        if driver.core.node_id == leader:
            fault.hit()
        return freeze(driver)

    monkeypatch.setattr(Driver, "_freeze", failing)
    leader = ""
    group = replica_group(Shop, ports=True, timeout_s=WAIT_S)
    group.proxy(Shop).sell()
    group.settle()
    leader, fault.error = group.leader(), MemoryError
    group.join("d", wait=False)
    other = next(name for name in "abc" if name != leader)
    warning = first_warning(group.replicas[other].report)
    assert "MemoryError" in warning and remedy in warning.remedy and warning.is_warning
    if "cause" in remedy:
        fault.error = None
    else:
        group.replicas[leader].transfer_leadership(other)
    group.proxy(Shop, member="d").sell()
    for name, replica in group.replicas.items():
        assert group.proxy(Shop, member=name).count() == 2
        wait_until_sync(lambda it=replica: not it.health().problems, WAIT_S)
    assert REPLAY not in caplog.text
