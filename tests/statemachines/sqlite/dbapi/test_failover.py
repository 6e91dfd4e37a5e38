"""The driver as a client of three members."""

import ssl
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from consensus import OutcomeUnknown, SyncClient, proxy
from statemachines.sqlite import Database, dbapi
from statemachines.sqlite.dbapi.calls import Calls
from statemachines.sqlite.store.writer import Writer
from tests.certificates import Authority
from tests.interop import free_ports
from tests.statemachines.sqlite.members import TIMEOUT_S, alone
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

SECRET = "a secret of sufficient length for a test"


@pytest.fixture
def group(members, tmp_path):
    """Return the members, with ``url`` for clients and ``rerun`` for one member."""
    addresses = {name: f"127.0.0.1:{port}" for name, port in zip("abc", free_ports(3), strict=True)}
    (tmp_path / "secret").write_text(f"{SECRET}\n")
    members.endpoints = list(addresses.values())
    members.url = (
        f"raftyard://{','.join(members.endpoints)}/Database"
        f"?secret_file={tmp_path}/secret&timeout={TIMEOUT_S}"
    )
    members.rerun = lambda name: members.run(
        name, Database(), client_address=addresses[name], secret=SECRET
    )
    members.databases = [members.rerun(name) for name in "abc"]
    members.databases[0].batch(
        ["CREATE TABLE log (value)", "CREATE TABLE t (n)", "INSERT INTO t VALUES (0)"]
    )
    return members


def test_open_transactions_continue_while_every_member_restarts(group):
    writer, reader = dbapi.connect(group.url, lease_s=600), dbapi.connect(group.url)
    seen = []
    for name in "abc":
        assert reader.execute("SELECT count(*) FROM log").fetchall() == [(0,)]
        seen += writer.execute("INSERT INTO log VALUES (random()) RETURNING value")
        database = group.rerun(name)
        assert writer.execute("SELECT * FROM log").fetchall() == seen
    writer.commit()
    assert database.query("SELECT * FROM log") == seen
    with pytest.raises(dbapi.SerializationFailure):
        reader.execute("DELETE FROM log")


def test_each_commit_is_applied_once_while_members_restart(group):
    committed, is_running = [], True

    def work(level):
        connection = dbapi.connect(group.url, isolation_level=level)
        while is_running:
            try:
                with connection:
                    (value,) = connection.execute("SELECT n FROM t").fetchone()
                    connection.execute("UPDATE t SET n = ?", [value + 1])
                    connection.execute("INSERT INTO log VALUES (?)", [value])
                committed.append(value)
            except dbapi.SerializationFailure:
                pass

    with ThreadPoolExecutor() as pool:
        workers = [pool.submit(work, level) for level in ("IMMEDIATE", "DEFERRED") * 2]
        try:
            for name in "abca":
                goal = len(committed) + 15
                wait_until_sync(lambda goal=goal: len(committed) >= goal, TIMEOUT_S)
                database = group.rerun(name)
        finally:
            is_running = False
        for worker in workers:
            worker.result()
    assert sorted(committed) == list(range(len(committed)))
    assert database.query("SELECT value FROM log") == [(each,) for each in sorted(committed)]


def test_a_killed_client_blocks_writers_only_for_its_lease(group):
    program = (
        "import sys; from statemachines.sqlite import dbapi\n"
        "connection = dbapi.connect(sys.argv[1], lease_s=0.3)\n"
        "connection.execute('UPDATE t SET n = 100'); print(flush=True); input()"
    )
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", program, group.url], **pipes) as client:
        assert client.stdout.readline() == b"\n"
        client.kill()
    with SyncClient(group.endpoints, secret=SECRET) as client:
        with dbapi.connect(client, timeout=TIMEOUT_S) as connection:
            connection.execute("UPDATE t SET n = n + 1")
        assert proxy(client, Database).query("SELECT n FROM t") == [(1,)]


def test_a_transaction_outlasts_the_loss_of_the_majority(group, monkeypatch):
    writer = dbapi.connect(group.databases[0], lease_s=600)
    writer.execute("UPDATE t SET n = 1")
    monkeypatch.setattr("statemachines.sqlite.dbapi.options.CALL_TIMEOUT_S_MIN", 0.2)
    impatient = dbapi.connect(group.url, timeout=0)
    for name in "bc":
        group.replicas[name].stop()
    with pytest.raises(dbapi.Unavailable):
        impatient.execute("SELECT * FROM t")
    impatient.rollback()
    group.rerun("b")
    writer.commit()
    assert dbapi.connect(group.url).execute("SELECT * FROM t").fetchall() == [(1,)]


def test_a_commit_without_an_answer_is_not_reported_as_failed(group, monkeypatch):
    monkeypatch.setattr("statemachines.sqlite.dbapi.options.CALL_TIMEOUT_S_MIN", 0.5)
    may_apply, vacuum = threading.Event(), Writer.vacuum
    monkeypatch.setattr(Writer, "vacuum", lambda self: may_apply.wait(TIMEOUT_S) and vacuum(self))
    database = group.databases[0]
    database.batch(["INSERT INTO log VALUES (zeroblob(99999))", "DELETE FROM log"])
    assert database.query("PRAGMA freelist_count") != [(0,)]
    try:
        with pytest.raises(dbapi.CommitUnknown):
            dbapi.connect(database, timeout=0).execute("VACUUM")
    finally:
        may_apply.set()
    wait_until_sync(lambda: database.query("PRAGMA freelist_count") == [(0,)], TIMEOUT_S)


@pytest.mark.parametrize("level", [None, "DEFERRED"])
def test_an_error_that_only_looks_like_a_full_disk_reaches_the_caller(group, level):
    group.databases[0].execute("CREATE TABLE u (id INTEGER PRIMARY KEY AUTOINCREMENT, a UNIQUE)")
    connection = dbapi.connect(group.url, isolation_level=level)
    with pytest.raises(dbapi.OperationalError, match=r"^database or disk is full"):
        connection.execute(f"INSERT OR IGNORE INTO u VALUES (1, 1), ({2**63 - 1}, 1), (NULL, 2)")
    connection.rollback()
    with connection:
        connection.execute("INSERT INTO u (a) VALUES (3)")
    assert [each.query("SELECT * FROM u") for each in group.databases] == [[(1, 3)]] * 3


def test_leases_ignore_steps_of_the_wall_clocks(group, monkeypatch):
    def step_to(days):
        monkeypatch.setattr(time, "time_ns", lambda: time_ns() + days * 86_400 * 10**9)

    time_ns = time.time_ns
    holder = dbapi.connect(group.url, lease_s=300)
    holder.execute("UPDATE t SET n = 1")
    step_to(1)
    group.rerun("a")
    with pytest.raises(dbapi.LockTimeout):
        dbapi.connect(group.url, timeout=0.5).execute("UPDATE t SET n = 2")
    holder.commit()
    idle = dbapi.connect(group.url, lease_s=0.2)
    idle.execute("UPDATE t SET n = 3")
    step_to(-1)
    with dbapi.connect(group.url) as connection:
        assert connection.execute("UPDATE t SET n = n + 10 RETURNING n").fetchall() == [(11,)]
    with pytest.raises(dbapi.SerializationFailure):
        idle.commit()


def test_a_commit_wakes_the_next_writer_of_its_process_without_a_watch(group, monkeypatch):
    def wait(calls, *request):
        is_waiting.set()
        return original(calls, *request)

    def write():
        with dbapi.connect(group.url, lease_s=300) as connection:
            return connection.execute("UPDATE t SET n = n + 1 RETURNING n").fetchall()

    is_waiting, original = threading.Event(), Calls._wait
    monkeypatch.setattr(Calls, "_wait", wait)
    monkeypatch.setattr(Calls, "_watch", lambda *_: pytest.fail("the queue was watched"))
    holder = dbapi.connect(group.url, lease_s=300)
    holder.execute("UPDATE t SET n = 1")
    with ThreadPoolExecutor() as pool:
        written = pool.submit(write)
        assert is_waiting.wait(TIMEOUT_S)
        holder.commit()
        assert written.result() == [(2,)]


@alone
def test_a_url_can_name_certificates(members, tmp_path, monkeypatch):
    authority, address = Authority(tmp_path), f"127.0.0.1:{free_ports(1)[0]}"
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=authority.file)
    context.load_cert_chain(*authority.sign("member"))
    context.verify_mode = ssl.CERT_REQUIRED
    members.run("a", Database(), client_address=address, client_tls=context)
    url = f"raftyards://{address}?cacert={authority.file}"
    cert, key = authority.sign("client")
    with dbapi.connect(f"{url}&cert={cert}&key={key}") as connection:
        connection.execute("CREATE TABLE t (a)")
    monkeypatch.setattr("statemachines.sqlite.dbapi.options.CALL_TIMEOUT_S_MIN", 0.5)
    with pytest.raises(dbapi.Unavailable):
        dbapi.connect(url, timeout=0).execute("SELECT * FROM t")


@pytest.mark.parametrize("cause", [KeyboardInterrupt, OutcomeUnknown])
def test_an_abandoned_lock_that_arrives_after_its_unlock_is_removed(group, monkeypatch, cause):
    def interrupted(*arguments):
        delayed.extend(arguments)
        raise cause("no answer")

    def method(calls, call):
        return interrupted if call.method is Database.transaction_lock else original(calls, call)

    async def send(calls, requests):
        await original_send(calls, requests)
        has_unlocked.set()

    delayed, has_unlocked = [], threading.Event()
    original, original_send = Calls._method, Calls._send
    monkeypatch.setattr(Calls, "_method", method)
    monkeypatch.setattr(Calls, "_send", send)
    connection, database = dbapi.connect(group.url, lease_s=300), group.databases[0]
    with pytest.raises((KeyboardInterrupt, dbapi.OperationalError)):
        connection.execute("UPDATE t SET n = 1")
    assert has_unlocked.wait(TIMEOUT_S)
    assert database.transaction_lock(*delayed)["status"] == "granted"
    wait_until_sync(lambda: database.transaction_turn(delayed[0]) == "lost", TIMEOUT_S)
