"""What a developer does first, as tests that run on every system.

``python -m pytest --noconftest tests/systems/sample.py`` runs them with an installed library.
"""

import contextlib
import re
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import httpx
import pytest

from consensus import Replica
from consensus.errors import ConfigError, StorageError
from consensus.launcher.ports import ReservedPorts, free_addresses, is_in_use
from consensus.launcher.processes import log_tail, spawn, stop_all
from consensus.runtime.system import IS_WINDOWS
from consensus.storage.durable import lock_file, unlock_file
from consensus.storage.files import RealFileSystem
from consensus.syncobj import SyncObj
from consensus.syncobj.batteries import ReplCounter
from consensus.testing import ReplicaGroup
from consensus.testing.lifecycle import check_lifecycle
from statemachines import Counter
from statemachines.sqlite import Database, dbapi
from tests.examples.readme import ROOT, programs, save_programs
from tests.statemachines.test_contract import TestCounter as TestCounter
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.timeout(600)

TIMEOUT_S = 180
TIMING = {"election_timeout_ms": 1000, "heartbeat_interval_ms": 200}
"""Under Wine, the short timeouts of tests can cause endless elections."""
RAFTYARD = ("-m", "consensus.cli")


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    """The working directory, whose name has a space and a letter outside of ASCII."""
    (path := tmp_path / "my café").mkdir()
    monkeypatch.chdir(path)
    return path


def python(*arguments):
    command = [sys.executable, *arguments]
    done = subprocess.run(
        command, input="", capture_output=True, errors="replace", timeout=TIMEOUT_S
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "Traceback" not in done.stderr, done.stderr
    return done.stdout


@contextlib.contextmanager
def running(log, *arguments, stop_s=TIMEOUT_S):
    process = spawn([sys.executable, *arguments], Path(log))
    try:
        yield process
    finally:
        stop_all([process], timeout_s=stop_s)
        print(log_tail(Path(log)))


def printed(log, pattern):
    wait_until_sync(
        lambda: re.search(f"{pattern}|Traceback|source was refused", log_tail(Path(log))), TIMEOUT_S
    )
    found = re.search(pattern, log_tail(Path(log)))
    assert found
    return found


def test_a_reserved_port_is_free_for_a_server_and_not_for_a_search(monkeypatch):
    with contextlib.ExitStack() as cleanup:
        ports = ReservedPorts()
        cleanup.callback(ports.release)
        address = ports.reserve()
        assert not is_in_use(address)
        monkeypatch.setattr("consensus.launcher.ports.PORTS", [int(address.split(":")[1])])
        with pytest.raises(OSError, match="no free port"):
            ports.reserve()


def test_a_member_says_that_its_port_is_in_use():
    with socket.create_server(("127.0.0.1", 0)) as server:
        replica = Replica(f"127.0.0.1:{server.getsockname()[1]}")
        replica.replicate(Counter())
        with pytest.raises(ConfigError, match="in use; is another member"), replica:
            pass


def test_the_command_changes_neither_arguments_nor_output():
    text = "茶 é $$5 $PATH %PATH%"
    with ReplicaGroup(Database, ports=True, timeout_s=60, **TIMING) as group:
        sql = "sql", f"--endpoints={group.client_address('a')}", "--timeout=60", "--format=csv"
        command = [sys.executable, *RAFTYARD, *sql, f"SELECT '{text}' AS text"]
        done = subprocess.run(command, input=b"", capture_output=True, timeout=TIMEOUT_S)
    assert done.stdout == f"text\r\n{text}\r\n".encode(), done.stderr


def test_an_open_file_can_be_renamed_and_removed(directory):
    files = RealFileSystem(directory)
    with contextlib.closing(files.open("old")) as file:
        file.write(2, b"\n\x1a\r\n")
        files.rename("old", "new")
        files.remove("new")
        assert files.names() == []
        assert file.read(0, 9) == b"\0\0\n\x1a\r\n"
    assert not any(directory.iterdir())


def test_a_lock_has_one_holder(directory):
    for _ in range(2):
        lock = lock_file(directory / "lock", subject="it", advice="")
        with pytest.raises(StorageError, match="which is this one"):
            lock_file(directory / "lock", subject="it", advice="")
        unlock_file(lock)


def test_the_program_of_the_readme_keeps_its_count(directory):
    save_programs(directory, *programs("README.md"))
    (address,) = free_addresses(1)
    assert [python("member.py", address) for _ in range(2)] == ["5\n", "10\n"]


def test_the_tests_of_the_tutorial_pass(directory):
    shutil.copytree(ROOT / "examples/tickets", directory, dirs_exist_ok=True)
    assert "2 passed" in python("-m", "pytest", "-q")


def test_the_service_of_the_tutorial_survives_an_edit_and_a_restore(directory, monkeypatch):
    shutil.copytree(ROOT / "examples/tickets", directory, dirs_exist_ok=True)
    web, client, peer = free_addresses(3)
    flask = sys.executable, "-m", "flask", "--app=web", "run", f"--port={web.split(':')[1]}"
    with (
        running("dev.out", *RAFTYARD, "dev", "tickets:machines", "--", *flask) as dev,
        httpx.Client(base_url=f"http://{web}", timeout=TIMEOUT_S, trust_env=False) as browser,
    ):
        endpoints = printed("dev.out", r"RAFTYARD_ENDPOINTS=(\S+)\s")[1]
        monkeypatch.setenv("RAFTYARD_ENDPOINTS", endpoints)
        printed("dev.out", "Running on")
        browser.post("/reserve", data={"seat": 1, "guest": "ada"})
        browser.post("/pay/1")
        with running("mailer.out", "mailer.py", stop_s=0):
            wait_until_sync(lambda: any(directory.glob("outbox/*")), TIMEOUT_S)

        source = Path("tickets.py")
        source.write_text(source.read_text().replace("(seat, guest)", "(seat, guest.title())"))
        printed("dev.out", "All members run the new source")
        browser.post("/reserve", data={"seat": 2, "guest": "grace"})
        assert re.findall(r"Seat \d: (\w+)", browser.get("/").text) == ["ada", "Grace"]
        python(*RAFTYARD, "backup", "save", "tickets.backup", "--timeout=60")
    assert dev.returncode == 0
    assert not any(map(is_in_use, [web, *endpoints.split(",")]))

    monkeypatch.setenv("RAFTYARD_ENDPOINTS", client)
    monkeypatch.setenv("RAFTYARD_SECRET", "the secret of this sample, which is long enough")
    urls = f"--listen-client-urls=http://{client}", f"--listen-peer-urls=http://{peer}"
    serve = *RAFTYARD, "serve", "tickets:machines", "--restore=tickets.backup", *urls
    with running("member.out", *serve) as member:
        printed("member.out", r"\bready\b")
        assert "Grace" in python(*RAFTYARD, "query", "Tickets.taken", "--timeout=60")
    assert member.returncode == 0  # the stop was orderly


def test_a_database_survives_a_catch_up_a_crash_and_a_restore(directory):
    def execute(sql):
        connection = dbapi.connect(group.client(), isolation_level=None, timeout=60)
        with contextlib.closing(connection):
            return connection.execute(sql).fetchall()

    with ReplicaGroup(Database, ports=True, snapshot_entries=10, timeout_s=60, **TIMING) as group:
        execute("CREATE TABLE numbers (n)")
        group.stop("c")
        for number in range(40):
            execute(f"INSERT INTO numbers VALUES ({number})")
        group.start("c")
        group.restart("a", crash=True)
        group.client().backup(directory / "backup")
        group.restore(directory / "backup")
        assert execute("SELECT sum(n) FROM numbers") == [(780,)]
    assert "numbers" in python(*RAFTYARD, "backup", "show", "backup")


@pytest.mark.skipif(IS_WINDOWS, reason="needs Linux or macOS")
def test_the_api_of_pysyncobj_replicates():
    counter = ReplCounter()
    node = SyncObj(*free_addresses(1), [], consumers=[counter])
    try:
        assert counter.add(5, sync=True, timeout=TIMEOUT_S) == 5
    finally:
        node.destroy_synchronous()


def test_a_history_of_the_lifecycle():
    check_lifecycle(Counter, seeds=[0], steps=30, **TIMING)
