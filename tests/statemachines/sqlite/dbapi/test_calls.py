"""How a connection makes its calls, and releases what it holds."""

import pytest

from consensus import Node, Replica
from consensus.calls.proxies import ProxyMethod
from consensus.errors import ReadFailed
from statemachines.sqlite import Database, dbapi
from statemachines.sqlite.dbapi import sizes
from statemachines.sqlite.dbapi.calls import Calls
from statemachines.sqlite.protocol import Statement


@pytest.fixture
def replica(tmp_path):
    replica = Replica("127.0.0.1:1", engine="local")
    replica.database = replica.replicate(Database())
    with replica:
        replica.database.execute("CREATE TABLE t (a)")
        yield replica


@pytest.fixture
def blocking_calls(monkeypatch):
    """Return the name and the timeout of each call for which a caller waits."""

    def record(method, *arguments):
        made.append((method.__name__.removeprefix("transaction_"), method._options.timeout_s))
        return call(method, *arguments)

    made, call = [], ProxyMethod.__call__
    monkeypatch.setattr(ProxyMethod, "__call__", record)
    return made


def test_a_rollback_has_the_timeout_of_its_connection(replica, blocking_calls):
    connection = dbapi.connect(replica, timeout=77)
    connection.execute("INSERT INTO t VALUES (1)")
    connection.rollback()
    assert blocking_calls == [("lock", 77), ("execute", 77), ("unlock", 77)]


def test_after_a_timeout_the_lease_is_released_in_the_background(
    replica, blocking_calls, monkeypatch
):
    def fail_statements(calls, call):
        if call.method is Database.transaction_execute:
            raise ReadFailed("no answer")
        return method(calls, call)

    method = Calls._method
    monkeypatch.setattr(Calls, "_method", fail_statements)
    connection = dbapi.connect(replica, lease_s=600)
    with pytest.raises(dbapi.Unavailable):
        connection.execute("INSERT INTO t VALUES (1)")
    connection.rollback()
    assert [name for name, _ in blocking_calls] == ["lock"]
    dbapi.connect(replica, isolation_level=None, timeout=60).execute("INSERT INTO t VALUES (2)")
    assert replica.database.query("SELECT * FROM t") == [(2,)]


def test_a_read_after_a_write_can_ask_for_the_version_of_sqlite(replica):
    with dbapi.connect(replica) as connection:
        connection.execute("INSERT INTO t VALUES (1)")
        assert connection.execute("SELECT sqlite_version()").fetchall() == [(dbapi.sqlite_version,)]
        with pytest.raises(dbapi.NotSupportedError, match="read it outside a transaction"):
            connection.execute("INSERT INTO t VALUES (sqlite_version())")
    assert replica.database.query("SELECT * FROM t") == [(1,)]


@pytest.mark.parametrize(("reads", "confirmations"), [("linearizable", 4), ("local", 0)])
def test_local_reads_ask_the_group_only_before_a_write(replica, monkeypatch, reads, confirmations):
    def record(node, *arguments):
        asked.append(node)
        return read_index(node, *arguments)

    asked, read_index = [], Node.read_index
    monkeypatch.setattr(Node, "read_index", record)
    connection = dbapi.connect(replica, reads=reads, isolation_level=None, transactions="sqlite3")
    connection.execute("PRAGMA journal_mode = WAL")
    connection.create_function("unused", 0, int)
    connection.executescript("SELECT * FROM t; BEGIN; SELECT * FROM t")
    assert len(asked) == confirmations
    replica.database.execute("INSERT INTO t VALUES (1)")
    with pytest.raises(dbapi.SerializationFailure):
        connection.execute("INSERT INTO t VALUES (2)")
    assert len(asked) == confirmations + 1


def test_an_unknown_kind_of_reads_is_refused():
    with pytest.raises(dbapi.InterfaceError, match="reads must be 'linearizable' or 'local'"):
        dbapi.connect("raftyard://127.0.0.1:1?reads=fast")


@pytest.mark.parametrize("value", [None, b"", "\x01" * 99, "\U0001f600", -1e-300 / 3, -(2**63)])
def test_the_estimate_of_a_commit_lets_no_longer_commit_pass(value):
    writes = [Statement("", [value] * 500)]
    with pytest.raises(dbapi.DataError, match="too large"):
        sizes.CommitSize().check(writes, sizes._length(writes))
