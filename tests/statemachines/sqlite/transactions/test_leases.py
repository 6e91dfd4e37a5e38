"""The queue of writers is replicated state: batches, crashes and snapshots must not change it.

``tests/upgrade/stored/sqlite-leases-1.tar.xz`` is the directory that ``write_leases`` leaves, with
format 1 of the leases in the database and of the pending file.
"""

import random
import shutil
import tarfile
from pathlib import Path

import pytest

from consensus import Replica
from consensus.member.member import GroupMember
from consensus.plugins import run_steps
from statemachines.sqlite import Database
from statemachines.sqlite.store import leases
from statemachines.sqlite.transactions import queries
from tests.statemachines.sqlite.members import TIMEOUT_S, Driver
from tests.statemachines.sqlite.transactions.leases import lock
from tests.waiting import wait_until_sync

SAMPLE = Path(__file__).parents[3] / "upgrade" / "stored" / "sqlite-leases-1.tar.xz"
SCHEMA = (
    "CREATE TABLE parents (id INTEGER PRIMARY KEY)",
    "CREATE TABLE children (id REFERENCES parents ON DELETE CASCADE, value)",
)


def commit(ticket, *statements, foreign_keys=None):
    writes = [[sql, [], False, False] for sql in statements]
    arguments = {"ticket": ticket, "writes": writes, "time_ms": 5, "foreign_keys": foreign_keys}
    return "transaction_commit", arguments


def random_calls(rng, count):
    tickets = ["none"]
    for number in range(count):
        sql = rng.choice(
            [
                "INSERT OR IGNORE INTO parents VALUES ({})",
                "INSERT INTO children VALUES ({}, random())",
                "INSERT OR ROLLBACK INTO parents VALUES ({})",
                "DELETE FROM parents WHERE id = {}",
            ]
        ).format(rng.randrange(3))
        ticket, foreign_keys = rng.choice(tickets[-2:]), rng.choice([None, True, False])
        single = {"statement": [sql, [], False], "foreign_keys": foreign_keys, "types": False}
        call = rng.choice(
            [
                *[lock(str(number), rng.randrange(2, 12), rng.random() < 0.2)] * 2,
                *[commit(ticket, sql, foreign_keys=foreign_keys)] * 3,
                ("transaction_renew", {"ticket": ticket, "lease_ms": 5}),
                ("transaction_unlock", {"ticket": ticket}),
                ("transaction_autocommit", {"ticket": rng.choice([None, ticket]), **single}),
                ("execute", {"sql": sql}),
            ]
        )
        if call[0] == "transaction_lock":
            tickets.append(str(number))
        yield call


def crash(driver, directory):
    """Return a driver for the files as they are now, without what a clean stop would store."""
    shutil.copytree(driver.directory, directory, ignore=shutil.ignore_patterns("*-shm"))
    driver.machine.close()
    return Driver(directory)


@pytest.mark.slow_variants
@pytest.mark.parametrize("seed", range(3))
def test_members_decide_alike_whatever_their_batches_and_restarts(drive, tmp_path, seed):
    rng, steady, other = random.Random(seed), drive(), drive()
    calls = [*(("execute", {"sql": sql}) for sql in SCHEMA), *random_calls(rng, 200)]
    expected = [repr(outcome) for call in calls for outcome in steady.apply([call], 1)]
    assert all(
        any(word in each for each in expected) for word in ("done", "lost", "busy", "FOREIGN")
    )
    try:
        for step in range(1000):
            if (start := other.machine.position().index) == len(calls):
                break
            end = start + rng.randrange(1, 12)
            assert list(map(repr, other.apply(calls[start:end], 1))) == expected[start:end]
            match rng.randrange(8):
                case 0:
                    other = crash(other, tmp_path / str(step))
                case 1:
                    other.machine.sync_storage()
                    position = other.machine.position()
                    other = crash(other, tmp_path / str(step))
                    assert other.machine.position() == position
                case 2:
                    snapshot = other.machine.snapshot()
                    chunks = list(snapshot.chunks())
                    snapshot.release()
                    run_steps(other.machine.restore_steps(chunks, other.machine.position()))
        assert other.machine.state_hash() == steady.machine.state_hash()
    finally:
        other.machine.close()


def execute_in_transaction(driver, ticket, offset, sql):
    statement = [sql, [], False]
    return driver.machine.transaction_execute(
        ticket, None, offset, [], statement, True, 5, None, False
    )


def test_waiting_writers_and_checkpoints_leave_the_open_transaction_alone(drive):
    driver, insert = drive(), "INSERT INTO parents VALUES (NULL)"
    driver.execute(*SCHEMA)
    driver.apply([lock("holder")])
    for number in range(3):
        assert execute_in_transaction(driver, "holder", number, insert)["lastrowid"] == number + 1
        driver.apply([lock(f"waiter {number}")])
        driver.machine.sync_storage()
        driver.machine.state_hash()
    assert execute_in_transaction(driver, "holder", 2, insert) == {"status": "unknown"}
    assert execute_in_transaction(driver, "waiter 0", 0, insert) == {"status": "lost"}
    assert driver.machine.query("SELECT * FROM parents") == []


def test_renewals_end_at_the_time_limit(drive):
    driver, renew = drive(), ("transaction_renew", {"ticket": "a", "lease_ms": 10**9})
    calls = [lock("a"), renew, lock("b", 10**9), renew, lock("c"), commit("a")]
    statuses = [each["status"] for each in driver.apply(calls, 200_000)]
    assert statuses == ["granted", "granted", "waiting", "granted", "waiting", "lost"]


def write_leases(driver):
    driver.execute(*SCHEMA)
    driver.apply([lock("a"), lock("b"), commit("a", "INSERT INTO parents VALUES (1)")])
    driver.apply([lock("c")])
    driver.machine.sync_storage()


@pytest.mark.parametrize("has_pending_file", [True, False])
def test_stored_leases_of_format_1_open(drive, tmp_path, has_pending_file):
    with tarfile.open(SAMPLE) as sample:
        sample.extraction_filter = getattr(tarfile, "data_filter", None)
        sample.extractall(tmp_path / "machine0")
    if not has_pending_file:
        (tmp_path / "machine0" / "state-1.sqlite-pending").write_text("{")
    machine = drive().machine
    assert machine.position().index == 5 + has_pending_file
    assert b'"waiting' in list(machine.stored_outcomes())[-1].replace(b"\\", b"")
    turns = ["lost", "granted", "waiting" if has_pending_file else "lost"]
    assert list(map(machine.transaction_turn, "abc")) == turns


def test_changed_turns_are_those_with_another_status():
    rng = random.Random(0)
    for _ in range(500):
        places = [leases.Place(ticket, rng.random() < 0.5, 0, 0) for ticket in "abcde"]
        queues = [tuple(each for each in places if rng.random() < 0.7) for _ in range(2)]
        changed = {it for it in "abcde" if len({leases.status_of(q, it) for q in queues}) == 2}
        assert leases.changed_turns(*queues) == changed


def test_the_end_of_a_lease_repeats_only_the_watches_that_it_concerns(tmp_path, monkeypatch):
    def turn(store, ticket):
        asked.append(ticket)
        return original(store, ticket)

    asked, original = [], queries.turn
    monkeypatch.setattr(queries, "turn", turn)
    replica = Replica("127.0.0.1:1", engine="local")
    database, tickets = replica.replicate(Database()), [str(number) for number in range(12)]
    with replica:
        for ticket in tickets:
            database.transaction_lock(ticket, 600_000, False)
        streams = [database.transaction_turn.watch(ticket) for ticket in tickets[1:]]
        for stream in streams:
            assert stream.get(TIMEOUT_S) == "waiting"
            with pytest.raises(TimeoutError):
                stream.get(0)
        wait_until_sync(lambda: len(asked) == 2 * len(streams), TIMEOUT_S)
        asked.clear()
        for ticket, stream in zip(tickets, streams, strict=False):
            database.transaction_unlock(ticket)
            assert stream.get(TIMEOUT_S) == "granted"
    assert asked == tickets[1:]


def test_only_a_lock_behind_a_waiting_writer_waits_for_another_command(tmp_path, monkeypatch):
    def can_wait(group, command):
        decision = original(group, command)
        if b"transaction_" in command:
            decisions.append(decision)
        return decision

    decisions, original = [], GroupMember.can_wait
    monkeypatch.setattr(GroupMember, "can_wait", can_wait)
    replica = Replica("127.0.0.1:1", engine="local")
    busy, idle = replica.replicate(Database(), "busy"), replica.replicate(Database(), "idle")
    with replica:
        for ticket in "abc":
            busy.transaction_lock(ticket, 600_000, False)
        idle.transaction_lock("d", 600_000, False)
        busy.transaction_unlock("a")
    assert decisions == [False, False, True, False, False]
