"""A client loads little, and nothing that Windows lacks."""

import json
import os
import subprocess
import sys
import textwrap

import pytest

from consensus import Replica, create_credential
from consensus.launcher.ports import free_addresses
from statemachines import Database, Locks, Queue
from tests.consensus.client.shelf import Shelf
from tests.examples.running import ROOT

SECRET = "4b1d0c6e9a7f4e3d8c2b5a6f7e8d9c0b"
OF_MEMBERS = (
    *("consensus.engine", "consensus.node", "consensus.raft", "consensus.storage"),
    *("consensus.transport", "consensus.hosting.runner", "consensus.report"),
    *("consensus.calls.member.", "consensus.backup."),
    "consensus.member.machine",
)
"""The beginnings of the names of modules that only members need."""
UNUSED_BY_CALLS = (
    *("consensus.cli.", "consensus.console", "consensus.launcher"),
    *("consensus.syncobj", "consensus.testing", "statemachines", "kvstore", "chaos"),
    *("consensus.services.checks.", "consensus.services.failures", "consensus.deployment."),
    *("consensus.hosting.ports", "consensus.hosting.deployment", "consensus.hosting.start"),
    *("consensus.machines.commands.runner", "consensus.machines.method_adapter"),
    *("consensus.machines.queries", "consensus.runtime.serverlog"),
)
"""Further prefixes of modules that a client does not need to call its own state machine."""
HEAVY = {
    *("click", "cryptography", "ctypes", "google", "h11", "httpx", "prometheus_client", "rich"),
    *("structlog", "uvicorn", "uvloop"),
}

CALLS = """
    from consensus import Client, Replica, SyncClient, events, observe, proxy
    from tests.consensus.client.shelf import Shelf

    with SyncClient(address, secret=secret) as client:
        shelf = proxy(client, Shelf, timeout_s=60)
        position = shelf.put("tea")
        assert shelf.item(position) == shelf.item.watch(position).get(60) == "tea"
        assert events(shelf, after=0).get(60).value == "tea"
        assert observe(client).get(60).leader == "a"

    async def call():
        async with Client(address, secret=secret) as client:
            assert await proxy(client, Shelf, timeout_s=60).item.aio(position) == "tea"

    asyncio.run(call())
"""
RECIPES = """
    from consensus import SyncClient, proxy
    from statemachines import Locks, Queue, consume, hold, subscribe
    from tests.consensus.client.shelf import Shelf

    with SyncClient(address, secret=secret) as client:
        jobs, shelf = proxy(client, Queue, timeout_s=60), proxy(client, Shelf, timeout_s=60)
        with hold(proxy(client, Locks, timeout_s=60), "report", ttl_s=120):
            jobs.push("job")
            shelf.put("tea")
        assert [job.item for job in consume(jobs, idle_s=0, ttl_s=120)] == ["job"]
        assert next(iter(subscribe(shelf, name="mail", ttl_s=120))).value == "tea"
"""
SQL = """
    from statemachines.sqlite import dbapi

    connection = dbapi.connect([address], secret=secret, timeout=60)
    connection.execute("CREATE TABLE IF NOT EXISTS notes (text)")
    connection.execute("INSERT INTO notes VALUES ('tea')")
    connection.commit()
    assert connection.execute("SELECT text FROM notes").fetchone() == ("tea",)
    connection.close()
"""


def serve(directory, secret):
    peer, address = free_addresses(2)
    replica = Replica("a", {"a": peer}, directory, client_address=address, secret=secret)
    for machine in Shelf(), Locks(), Queue(), Database():
        replica.replicate(machine)
    with replica:
        yield address


@pytest.fixture(scope="module")
def address(tmp_path_factory):
    yield from serve(tmp_path_factory.mktemp("open"), None)


@pytest.fixture(scope="module")
def protected_address(tmp_path_factory):
    yield from serve(tmp_path_factory.mktemp("protected"), SECRET)


def run_client(program, address, secret=None):
    """Run a program without POSIX; return the names of the modules that it has imported."""
    done = subprocess.run(
        [sys.executable, "-m", "tests.consensus.client.without_posix"],
        input=f"import asyncio\naddress, secret = {address, secret}\n{textwrap.dedent(program)}",
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        timeout=100,
    )
    assert (done.returncode, done.stderr) == (0, ""), done.stderr
    return json.loads(done.stdout)


@pytest.mark.parametrize("program", [CALLS, RECIPES, SQL], ids=["calls", "recipes", "sql"])
def test_a_client_is_small(program, address):
    modules = run_client(program, address)
    unused = OF_MEMBERS + UNUSED_BY_CALLS if program is CALLS else OF_MEMBERS
    assert "consensus.client.client" in modules
    assert [name for name in modules if name.startswith(unused)] == []
    assert HEAVY.isdisjoint(modules)


@pytest.mark.slow
@pytest.mark.parametrize(
    "secret", [SECRET, create_credential(SECRET)], ids=["secret", "credential"]
)
def test_tls_needs_no_posix(protected_address, secret):
    run_client(CALLS, protected_address, secret)


@pytest.mark.slow
def test_operations_need_no_posix(address):
    program = """
        from consensus import SyncClient

        with SyncClient(address) as client:
            assert all(each.live for each in client.health().values())
            assert client.report().leader == client.transfer_leadership("a")
    """
    run_client(program, address)


def test_the_check_finds_the_modules_of_a_member():
    modules = run_client("import consensus.storage.files", "")
    assert any(name.startswith(OF_MEMBERS) for name in modules)
