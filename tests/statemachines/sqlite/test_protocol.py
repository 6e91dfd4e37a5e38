"""The records of the protocol have the encoding of release 0.3.0, and clients load no store."""

import subprocess
import sys

from statemachines.sqlite.protocol import Answer, Failure, Statement, Status, Turn


def test_the_results_of_commands_keep_their_keys_and_their_order(drive):
    def single(sql):
        arguments = {"ticket": None, "foreign_keys": None, "types": True}
        return "transaction_autocommit", {**arguments, "statement": Statement(sql).encode()}

    def commit(ticket):
        writes = [list(Statement("INSERT INTO t VALUES (?)", [2]))]
        arguments = {"ticket": ticket, "writes": writes, "time_ms": 0, "foreign_keys": None}
        return "transaction_commit", arguments

    locks = [("transaction_lock", {"ticket": it, "lease_ms": 9, "shared": False}) for it in "ab"]
    calls = [single("CREATE TABLE t (a INT)"), single("INSERT INTO t VALUES (1) RETURNING a")]
    calls += [*locks, single("DELETE FROM t"), commit("a"), commit("a"), commit("b")]
    assert list(map(repr, drive().apply(calls))) == [
        "{'status': 'done', 'rows': [], 'rowcount': -1, 'lastrowid': 0}",
        "{'status': 'done', 'rows': [(1,)], 'rowcount': 1, 'lastrowid': 1, 'columns': ['a'], "
        "'types': ['INT']}",
        "{'status': 'granted'}",
        "{'status': 'waiting', 'wait_ms': 9, 'behind': ['a']}",
        "{'status': 'busy'}",
        "{'status': 'done', 'next': 'b'}",
        "{'status': 'lost'}",
        "{'status': 'done', 'next': None}",
    ]


def test_statements_and_errors_are_sent_as_lists():
    assert Statement("SELECT 1").encode() == ["SELECT 1", [], False]
    assert Statement.decode_write(["x", [1], False, True]) == Statement("x", [1], has_failed=True)
    failure = Failure("DataError", "too big", {"sqlite_errorcode": 18})
    encoded = Answer(error=failure).encode()
    assert encoded == {"status": "done", "error": ["DataError", "too big", failure.codes]}
    assert Answer.decode(encoded).error == failure


def test_a_reply_can_have_fields_of_a_later_release():
    turn = Turn.decode({"status": "waiting", "wait_ms": 5, "later": True})
    assert (turn.status, turn.wait_ms, turn.behind) == (Status.WAITING, 5, ())


def test_the_driver_loads_nothing_of_the_members_side():
    program = (
        "import sys; from statemachines.sqlite import dbapi, sqlalchemy\n"
        "dbapi.connect('raftyard://127.0.0.1:1').close(); print(*sys.modules)"
    )
    loaded = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    of_members = ("statemachines.sqlite.store.", "statemachines.sqlite.transactions.")
    assert "statemachines.sqlite.dbapi.calls" in loaded
    assert [name for name in loaded if name.startswith(of_members)] == []
