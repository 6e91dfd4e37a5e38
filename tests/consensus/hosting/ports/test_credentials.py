"""What the holder of each kind of credential can do at the ports of a real member."""

import codecs
import contextlib
import inspect
import json
import socket
import sqlite3
import ssl
from types import SimpleNamespace

import httpx
import pytest
from click.testing import CliRunner

from consensus import (
    Client,
    ConfigError,
    MethodMachine,
    PermissionDenied,
    ReadFailed,
    Replica,
    SyncClient,
    command,
    context,
    create_credential,
    events,
    migration,
    proxy,
    query,
)
from consensus.cli.app import main
from consensus.client import wire
from consensus.hosting.ports.application import SERVE_STATE_VARIABLE, ClientApplication
from consensus.hosting.ports.server import CallServer
from consensus.launcher.ports import free_addresses
from consensus.machines.signatures.encoding import encode_call
from consensus.operations import Operations
from consensus.runtime.net.addresses import split_address
from consensus.runtime.security import credentials
from consensus.runtime.security import secret as shared
from consensus.runtime.security.credentials import context_of_client
from consensus.services.deduplication import headers
from statemachines import Database, Locks, singleton, subscribe
from statemachines.sqlite import dbapi
from tests.consensus import served
from tests.waiting import wait_until_sync

SECRET = "4b1d0c6e9a7f4e3d8c2b5a6f7e8d9c0b"
KEYS = {
    "queries": create_credential(SECRET, "queries"),
    "calls": create_credential(SECRET, "calls"),
    "secret": SECRET,
}
READING_ROUTES = {
    "/livez",
    "/readyz",
    "/health",
    "/health/strict",
    "/metrics",
    "/status",
    "/report",
    "/query",
    "/methods",
}
OPEN_ROUTES = {"queries": READING_ROUTES, "calls": READING_ROUTES | {"/propose"}}
OPEN_OPERATIONS = {
    "queries": {"query", "poll", "describe"},
    "calls": {"query", "poll", "describe", "propose"},
}


class Notes(MethodMachine, version=2):
    _raftyard_writing_queries = frozenset({"draft"})
    _raftyard_setup_prefix = "set_up_"

    def __init__(self):
        self.notes = []

    @migration(2)
    def keep(self) -> None:
        pass

    @command
    def add(self, text: str) -> int:
        self.notes.append(text)
        context.emit(text)
        return len(self.notes)

    @command
    def set_up_1(self) -> None:
        pass

    @query
    def count(self) -> int:
        return len(self.notes)

    @query
    def draft(self) -> str:
        return "written"


@pytest.fixture(scope="module")
def group(tmp_path_factory):
    """A member, and the tables of its client port, each with an entry that declares no right."""
    found = SimpleNamespace()

    async def undeclared(*_):
        return {}

    def extend(kind, table, key):
        original = kind.__init__

        def create(self, *args):
            original(self, *args)
            getattr(self, table)[key] = undeclared
            setattr(found, table, getattr(self, table))

        patch.setattr(kind, "__init__", create)

    found.peer, found.address = free_addresses(2)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(SERVE_STATE_VARIABLE, "1")
        extend(ClientApplication, "routes", ("GET", "/undeclared"))
        extend(CallServer, "operations", "undeclared")
        directory = tmp_path_factory.mktemp("member")
        replica = Replica(
            "a", {"a": found.peer}, directory, client_address=found.address, secret=SECRET
        )
        found.notes = replica.replicate(Notes())
        with replica:
            found.notes.add("first")
            yield found


def client_of(group, kind):
    return SyncClient([group.address], secret=KEYS[kind])


@contextlib.asynccontextmanager
async def http_of(group, kind):
    tls, url = context_of_client(KEYS[kind]), f"https://{group.address}"
    async with httpx.AsyncClient(verify=tls, base_url=url, trust_env=False, timeout=60) as http:
        yield http


@pytest.mark.parametrize("kind", KEYS)
async def test_every_route(group, kind):
    allowed = set()
    async with http_of(group, kind) as http:
        for method, path in group.routes:
            # No route accepts this body, so the secret's requests change nothing.
            response = await http.request(method, path, content=b"[]" if method == "POST" else None)
            if response.status_code == 403:
                assert response.json()["error"] == "PermissionDenied"
            else:
                allowed.add(path)
    paths = {path for _, path in group.routes}
    assert paths > {"/backup", "/log", "/state", "/undeclared"}
    assert allowed == OPEN_ROUTES.get(kind, paths)


@pytest.mark.parametrize("kind", KEYS)
async def test_every_operation_of_the_protocol(group, kind):
    allowed = set(group.operations)
    async with Client([group.address], secret=KEYS[kind]) as client:
        await proxy(client, Notes, timeout_s=60).count.aio()
        connection = await client._route.choose(60)
        for operation in group.operations:
            try:
                await connection._request([operation, 60], b"", 60)
            except PermissionDenied:
                allowed.remove(operation)
            except wire.BadRequest:
                pass
    assert allowed == OPEN_OPERATIONS.get(kind, {*group.operations})


@pytest.mark.parametrize("kind", ["queries", "calls"])
async def test_every_operation_of_a_client(group, kind, tmp_path):
    values = {"path": tmp_path / "backup", "index": 1, "changes": [], "old": "b"}
    values |= {"name": "c", "address": "127.0.0.1:1", "label": "v2", "command": "Notes.add"}
    allowed = set()
    async with Client([group.address], secret=KEYS[kind]) as client:
        for name, _ in inspect.getmembers(Operations, inspect.iscoroutinefunction):
            if not name.startswith("_"):
                operation = getattr(client, name)
                names = inspect.signature(operation).parameters.keys() & values.keys()
                with contextlib.suppress(PermissionDenied):
                    await operation(**{each: values[each] for each in names})
                    allowed.add(name)
    assert allowed == {"status", "health", "report", "members", "list_members"}
    assert list(tmp_path.iterdir()) == []


def test_a_credential_for_calls_serves_an_application(group):
    with client_of(group, "calls") as client:
        notes = proxy(client, Notes, timeout_s=60)
        assert notes.add("second") == notes.count()
        assert notes.draft() == "written"
        assert [each.value for each in subscribe(notes, name="mail", idle_s=0)][-1] == "second"


def test_a_credential_for_queries_changes_nothing(group):
    with client_of(group, "queries") as client:
        notes, count = proxy(client, Notes, timeout_s=60), group.notes.count()
        assert notes.count() == notes.count.watch().get(60) == count
        assert events(notes, after=0).get(60).value == "first"
        for call in (lambda: notes.add("x"), notes.draft, lambda: notes.draft.watch().get(60)):
            with pytest.raises(PermissionDenied, match="allows only queries"):
                call()
        assert group.notes.count() == count


def spellings(method):
    yield encode_call(method, {})
    yield b"Notes " + encode_call(method, {})
    yield encode_call(f"Notes.{method}", {})
    yield json.dumps({"method": method, "args": {}}).encode()
    yield f'{{"args":{{}},"method":"\\u{ord(method[0]):04x}{method[1:]}"}}'.encode()
    yield f'{{"args":{{}},"method":"count","method":"{method}"}} '.encode()
    yield f'{{"method":"{method}","args":{{}},"x":{{"a":1,"method":"count"}}}}'.encode()


async def test_no_spelling_of_a_writing_query_passes(group):
    async with (
        Client([group.address], secret=KEYS["queries"]) as reader,
        Client([group.address], secret=KEYS["calls"]) as writer,
        http_of(group, "queries") as http,
    ):
        for request in spellings("draft"):
            assert await writer.query(request, timeout_s=60) == "written"
            with pytest.raises(PermissionDenied):
                await reader.query(request, timeout_s=60)
            assert (await http.post("/query", json=wire.encode_command(request))).status_code == 403


async def test_applications_cannot_send_the_entries_of_the_framework(group):
    clock = b"$time " + encode_call("set_offset", {"offset_ms": 10**9}, checked=True)
    entries = [clock, *spellings("activate_version_2"), *spellings("set_up_1")]
    async with (
        Client([group.address], secret=KEYS["calls"]) as client,
        http_of(group, "calls") as http,
    ):
        for entry in (*entries, *(headers.keyed("key", each) for each in entries)):
            with pytest.raises(PermissionDenied):
                await client.propose(entry, 60)
            assert (await http.post("/propose", json=wire.encode_command(entry))).status_code == 403
        for entry in (b"\xffRYv raftyard vote 1 {}", b"\xffRYa\0\5" + encode_call("add", {})):
            with pytest.raises(wire.InvalidCommand):
                await client.propose(entry, 60)


def handshake(client, server):
    """Return the server's session after a handshake in memory, or raise ``SSLError``."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = client.wrap_bio(to_client, to_server), server.wrap_bio(to_server, to_client, True)
    for end in ends * 2:
        with contextlib.suppress(ssl.SSLWantReadError):
            end.do_handshake()
    assert ends[0].getpeercert()
    assert ends[1].getpeercert()
    return ends[1]


@pytest.mark.parametrize("kind", ["queries", "calls"])
def test_a_peer_port_refuses_a_credential(group, kind):
    def connect(key):
        tls = context_of_client(key)
        with socket.create_connection(split_address(group.peer), 60) as plain:
            tls.wrap_socket(plain, server_hostname=tls.server_name).close()

    connect(SECRET)
    with pytest.raises(OSError, match=r"EOF|alert|reset"):
        connect(KEYS[kind])


@pytest.mark.parametrize(
    ("held", "claimed"), [("queries", "calls"), ("queries", "secret"), ("calls", "secret")]
)
def test_the_server_name_of_a_higher_right_gives_nothing(held, claimed):
    """Whoever records a handshake sees the name."""
    port, client = credentials.context_of_client_port(SECRET), context_of_client(KEYS[held])
    assert handshake(client, port).context.right is credentials.RIGHTS[held]
    client.server_name = context_of_client(KEYS[claimed]).server_name
    client.verify_mode = ssl.CERT_NONE
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(client, port)


def test_a_credential_does_not_trust_a_server_that_has_only_that_credential():
    token, members_key = bytes.fromhex(KEYS["calls"][-96:-64]), bytes.fromhex(KEYS["calls"][-64:])
    seed, own, _ = credentials._certificates(token, members_key)
    _, _, like_a_member = credentials._certificates(token, shared.public_key(seed))
    for presented in (own, like_a_member):
        server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        shared.load_identity(server, seed, presented, trusted=own)
        with pytest.raises(ssl.SSLCertVerificationError):
            handshake(context_of_client(KEYS["calls"]), server)


def test_the_credential_of_another_secret_is_refused(group):
    with (
        SyncClient([group.address], secret=create_credential(SECRET + "new")) as client,
        pytest.raises(ReadFailed),
    ):
        proxy(client, Notes, timeout_s=0.3).count()


def test_credentials_never_change():
    assert (
        KEYS["calls"] == "raftyard-calls-401b76faac54b9633326749e4a7a5531"
        "ed1dedca1bdbfb8fb2a090ed7a2dd3f9170ceae3655a6e64effd162ebbeb1ac5"
    )


def test_only_clients_take_a_credential(tmp_path):
    with pytest.raises(ConfigError, match="credential for applications"):
        create_credential(KEYS["queries"], "calls")
    with pytest.raises(ConfigError, match="credential for applications"):
        Replica("a", {"a": "127.0.0.1:1"}, tmp_path, secret=KEYS["calls"])
    with pytest.raises(ConfigError, match="'calls' or 'queries'"):
        create_credential(SECRET, "all")
    assert shared.secret_bytes("raftyard-calls-is-my-secret")


def test_the_command_line(group):
    def run(key, *words):
        environment = {"RAFTYARD_SECRET": key, "RAFTYARD_ENDPOINTS": group.address}
        return CliRunner().invoke(main, words, env=environment)

    printed = run(SECRET, "credential", "queries").output
    assert printed == KEYS["queries"] + "\n"
    assert run(printed, "query", "count").output == f"{group.notes.count()}\n"
    assert run(KEYS["calls"], "call", "add", "text=a").exit_code == 0
    for refused in (run(printed, "call", "add", "text=a"), run(printed, "member", "remove", "a")):
        assert refused.exit_code == 1
        assert "allows only queries" in refused.output
    assert "--secret-file" in run(None, "credential", "calls").output


@pytest.mark.slow
def test_raftyard_serve_accepts_credentials(tmp_path):
    """It runs on uvloop, which has its own TLS."""
    (file := tmp_path / "secret").write_text(SECRET)
    with (
        served.Served(tmp_path, "--secret-file", str(file), size=1) as members,
        SyncClient(members.endpoints, secret=KEYS["queries"]) as client,
    ):
        notes = proxy(client, served.Notes, timeout_s=60)
        assert notes.all() == []
        for refused in (lambda: notes.add("a"), client.read_log):
            with pytest.raises(PermissionDenied):
                refused()


def files_of(text):
    for mark in b"", codecs.BOM_UTF8:
        for ending in "", "\n", "\r\n", "\r", " \n\n":
            yield mark + f"{text}{ending}".encode()


@pytest.mark.parametrize("content", [*files_of(SECRET)], ids=range(10))
def test_marks_and_line_endings_do_not_change_a_secret(content):
    plain, saved = shared.secret_contexts(SECRET), shared.secret_contexts(content)
    handshake(saved.client, plain.server)
    handshake(plain.client, saved.server)
    assert create_credential(content) == KEYS["calls"]
    of_0_12 = shared.derive_contexts(content.strip(), shared.SALT, "raftyard").client
    handshake(of_0_12, saved.server)


def test_marks_and_line_endings_do_not_change_a_credential():
    names = {context_of_client(each).server_name for each in files_of(KEYS["calls"])}
    assert names == {context_of_client(KEYS["calls"]).server_name}


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("text", [SECRET, KEYS["calls"]], ids=["secret", "credential"])
def test_utf_16_is_rejected(text, encoding):
    with pytest.raises(ConfigError, match="save its file as UTF-8"):
        context_of_client(f"\ufeff{text}\r\n".encode(encoding))


class Resets(MethodMachine):
    @command
    def begin(self, token: str, after_s: float) -> None:
        context.schedule(self.expire, after=after_s, key=token)

    @command
    def expire(self) -> None:
        raise LookupError


@pytest.fixture(scope="module")
def machines(tmp_path_factory):
    """A member with timers, locks and a database."""
    peer, address = free_addresses(2)
    directory = tmp_path_factory.mktemp("machines")
    replica = Replica("a", {"a": peer}, directory, client_address=address, secret=SECRET)
    resets = replica.replicate(Resets())
    replica.replicate(Locks())
    replica.replicate(Database())
    with replica:
        replica.wait_ready(60)
        yield SimpleNamespace(address=address, replica=replica, resets=resets)


async def test_no_route_shows_a_credential_the_keys_of_timers(machines):
    for number, after_s in enumerate((0.001, 0.001, 900)):
        await machines.resets.begin.aio(f"private-{number}", after_s)
    wait_until_sync(lambda: len(machines.replica.report().failing_timers) == 2, 60)
    for kind in KEYS:
        async with http_of(machines, kind) as http:
            texts = {path: (await http.get(path)).text for path in READING_ROUTES}
        assert ("private" in str(texts)) == (kind == "secret")
        assert len(json.loads(texts["/report"])["failing_timers"]) == 2


def test_a_singleton_reports_a_credential_for_queries(machines, caplog):
    with (
        client_of(machines, "queries") as client,
        pytest.raises(PermissionDenied),
        singleton(proxy(client, Locks), "job", print),
    ):
        wait_until_sync(lambda: "a singleton cannot run" in caplog.text, 60)


@pytest.mark.parametrize(
    "sql", ["SELEC 1", "SELECT FROM t", "WITH t AS (SELECT 1) SELEC 1", "(SELECT 1)", "BEGIN NOW"]
)
def test_a_syntax_error_is_no_missing_right(machines, sql):
    with (
        client_of(machines, "queries") as client,
        contextlib.closing(dbapi.connect(client)) as connection,
        pytest.raises(sqlite3.OperationalError, match="syntax error"),
    ):
        connection.execute(sql)
