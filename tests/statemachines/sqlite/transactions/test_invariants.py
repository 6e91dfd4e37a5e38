"""Each invariant of ``statemachines.sqlite.transactions``, on machines without a node."""

import pytest

from statemachines.sqlite.protocol import Answer, Statement, Status
from tests.statemachines.sqlite.transactions.leases import lock

READ = Statement("SELECT a FROM t")
WRITE = Statement("INSERT INTO t VALUES (random() || current_timestamp) RETURNING a")
TIME_MS = 86_400_000


@pytest.fixture
def member(drive):
    member = drive()
    member.execute("CREATE TABLE t (a)", "CREATE TABLE other (a)")
    return member


def read(member, snapshot, statement=READ, earlier=()):
    earlier = [[each.encode(), digest] for each, digest in earlier]
    encoded = statement and statement.encode()
    return Answer.decode(member.machine.transaction_read(snapshot, earlier, encoded, False))


def execute(member, statement, *, ticket="a", snapshot=None, offset=0, writes=()):
    place = ticket, snapshot, offset, list(map(list, writes))
    is_write = statement is not READ
    return Answer.decode(
        member.machine.transaction_execute(
            *place, statement.encode(), is_write, TIME_MS, None, False
        )
    )


def commit(member, *writes):
    arguments = {"ticket": "a", "time_ms": TIME_MS, "foreign_keys": None}
    call = "transaction_commit", {**arguments, "writes": list(map(list, writes))}
    return member.apply([call])[0]["status"]


def test_an_open_transaction_is_never_committed(member):
    member.apply([lock("a")])
    assert execute(member, WRITE).rowcount == 1
    assert commit(member) == Status.DONE
    assert read(member, None).rows == []


def test_another_write_ends_the_lease(member):
    member.apply([lock("a")])
    execute(member, WRITE)
    member.execute("INSERT INTO other VALUES (1)")
    assert execute(member, READ, offset=1).status is Status.LOST
    assert commit(member, WRITE) == Status.LOST
    assert read(member, None).rows == []


def test_a_statement_runs_only_for_the_holder_and_after_its_earlier_writes(member):
    member.apply([lock("a"), lock("b")])
    assert execute(member, WRITE, ticket="b").status is Status.LOST
    assert execute(member, WRITE, offset=1).status is Status.UNKNOWN
    for _ in range(2):  # the client repeats a request whose answer was lost
        execute(member, WRITE)
    assert len(execute(member, READ, offset=1).rows) == 1
    for ticket, count in ("b", 1), ("a", 0):
        part = member.machine.transaction_execute_part(ticket, count, READ.encode(), "", False)
        assert part == {"status": "unknown"}


def test_reads_hold_while_nothing_is_written(member):
    snapshot = read(member, None).snapshot
    member.apply([lock("a")])
    assert execute(member, WRITE, snapshot=snapshot).status is Status.DONE
    assert read(member, snapshot).status is Status.UNKNOWN


@pytest.mark.parametrize(("table", "status"), [("other", Status.DONE), ("t", Status.CHANGED)])
def test_reads_are_verified_after_a_write(member, table, status):
    first = read(member, None)
    member.execute(f"INSERT INTO {table} VALUES (1)")
    assert read(member, first.snapshot).rows == []
    member.apply([lock("a")])
    assert execute(member, WRITE, snapshot=first.snapshot).status is Status.STALE
    verified = read(member, None, None, [(READ, first.digest)])
    assert (verified.status, verified.snapshot) == (status, None)


def test_another_member_and_the_commit_repeat_a_write_exactly(member, drive):
    other = drive()
    other.execute("CREATE TABLE t (a)")
    for each in member, other:
        each.apply([lock("a")])
    seen = execute(member, WRITE).rows
    assert seen[0][0].endswith("1970-01-02 00:00:00")
    assert execute(other, READ, offset=1).status is Status.UNKNOWN
    assert execute(other, READ, writes=[WRITE]).rows == seen
    for each in member, other:
        assert commit(each, WRITE) == Status.DONE
        assert read(each, None).rows == seen
