"""The rows of the matrix. Each yields a function that sends a string, and checks the result."""

import asyncio
import json
import subprocess
import sys
from contextlib import closing, contextmanager

from consensus import Client, SyncClient, proxy
from kvstore import client as kv
from statemachines import Database
from statemachines.sqlite import dbapi

TABLE = "CREATE TABLE IF NOT EXISTS sizes (size)"
INSERT = "INSERT INTO sizes VALUES (length(?)) RETURNING size"
ARGUMENT_BYTES_MAX = 130_000
"""Linux accepts no longer argument of a program."""


class CommandFailed(Exception):
    pass


def run(module, *arguments, text=""):
    command = [sys.executable, "-m", module, *arguments]
    done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=200)
    if done.returncode:
        raise CommandFailed(done.stdout + done.stderr)
    return done.stdout


def raftyard(endpoints, cacert, timeout_s, *arguments):
    options = f"--endpoints={','.join(endpoints)}", f"--cacert={cacert}", f"--timeout={timeout_s}"
    return run("consensus.cli", *arguments, *options)


@contextmanager
def async_client(endpoints, cacert, timeout_s):
    async def send(text):
        assert [*(await database.execute.aio(INSERT, [text]))["rows"][0]] == [len(text)]

    with asyncio.Runner() as runner:
        client = Client(endpoints, cacert=cacert)
        database = proxy(client, Database, timeout_s=timeout_s)
        try:
            yield lambda text: runner.run(send(text))
        finally:
            runner.run(client.close())


@contextmanager
def sync_client(endpoints, cacert, timeout_s):
    def send(text):
        assert [*database.execute(INSERT, [text])["rows"][0]] == [len(text)]

    with SyncClient(endpoints, cacert=cacert) as client:
        database = proxy(client, Database, timeout_s=timeout_s)
        yield send


@contextmanager
def sql_driver(endpoints, cacert, timeout_s, autocommit=True):
    def send(text):
        with connection:
            assert connection.execute(INSERT, [text]).fetchall() == [(len(text),)]

    options = {"cacert": cacert, "timeout": timeout_s, "autocommit": autocommit}
    with closing(dbapi.connect(endpoints, **options)) as connection:
        yield send


def sql_transaction(*arguments):
    return sql_driver(*arguments, autocommit=False)


@contextmanager
def client_operations(endpoints, cacert, timeout_s):
    def send(_):
        assert client.save_snapshot("member0") > 0
        assert all(client.health().values())

    with SyncClient(endpoints, cacert=cacert, operation_timeout_s=timeout_s) as client:
        yield send


@contextmanager
def raftyard_call(endpoints, cacert, timeout_s):
    def send(text):
        value, comment = text[:ARGUMENT_BYTES_MAX], text[ARGUMENT_BYTES_MAX:]
        arguments = f"sql={INSERT} -- {comment}", f"parameters={json.dumps([value])}"
        output = raftyard(endpoints, cacert, timeout_s, "call", "execute", *arguments)
        assert str(len(value)) in output

    yield send


@contextmanager
def raftyard_operation(endpoints, cacert, timeout_s):
    def send(_):
        assert "saved a snapshot" in raftyard(endpoints, cacert, timeout_s, "snapshot", "member0")

    yield send


@contextmanager
def kvstore_client(endpoints, cacert, timeout_s):
    def send(text):
        assert client.get("absent") is None
        assert client.put("key", text).header.revision > 1

    with kv.Client(endpoints, tls=kv.Tls(cacert), timeout_s=timeout_s) as client:
        yield send


@contextmanager
def kvstore_comparison(endpoints, cacert, timeout_s):
    """A request that only reads, and that the client may therefore send to several members."""

    def send(text):
        assert not client.txn(when=[kv.value("absent") == text]).succeeded

    with kv.Client(endpoints, tls=kv.Tls(cacert), timeout_s=timeout_s) as client:
        yield send


@contextmanager
def kvctl(endpoints, cacert, timeout_s, *flags):
    def send(text):
        options = f"--endpoints={','.join(endpoints)}", f"--command-timeout={timeout_s}s", *flags
        output = run("kvstore.cli.kvctl", *options, f"--cacert={cacert}", "put", "key", text=text)
        assert output == "OK\n"

    yield send


def kvctl_unverified(*arguments):
    return kvctl(*arguments, "--insecure-skip-tls-verify")
