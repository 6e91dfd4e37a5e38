"""With any address, secret, certificates and CA, a member does not start, or keeps strangers out.

The members listen beyond loopback, so ``test_open_ports.py`` runs these tests in a network
namespace that has only the loopback device.
"""

import asyncio
import contextlib
import itertools
import json
import pickle
import socket
import ssl
import struct
import subprocess
import sys
import time
import zlib
from types import SimpleNamespace

import attrs
import httpx
import pytest

from consensus import ConfigError, Node, Replica, SyncClient, proxy
from consensus.engines.native import NativeEngine
from consensus.hosting.start.engines import create_engine
from consensus.launcher.ports import free_ports
from consensus.runtime.security.credentials import context_of_client
from consensus.settings import MemberSettings
from consensus.syncobj import SyncObj, SyncObjConf
from consensus.syncobj.batteries import ReplCounter
from consensus.syncobj.errors import InvalidSetting
from consensus.transport import exposure
from consensus.transport.handshake import describe_group
from statemachines import Counter, Database
from tests.certificates import Authority
from tests.waiting import wait_until, wait_until_sync

SECRET, WAIT_S = "the secret of these members", 60
LOOPBACK, PUBLIC, EVERYWHERE = "127.0.0.1", "192.0.2.1", "0.0.0.0"
HOSTS = LOOPBACK, PUBLIC, EVERYWHERE
TLS = "", "certificate", "ca"
"""A port has no TLS settings, a certificate, or a certificate and a CA."""


@attrs.frozen
class Setup:
    peer_host: str = PUBLIC
    client_host: str = PUBLIC
    secret: str | None = None
    peer_tls: str = ""
    client_tls: str = ""
    is_anonymous: bool = False
    accepted: str | None = None

    @property
    def has_closed_peer_port(self):
        return self.peer_tls == "ca" or bool(self.secret)

    @property
    def has_closed_client_port(self):
        return self.client_tls == "ca" if self.client_tls else bool(self.secret)

    def refusal(self, has_client_port=True):
        """Return a pattern for the error that the manual promises, or "" if the member starts."""
        errors = []
        if self.secret and self.peer_tls:
            errors.append("a secret or certificates")
        if not self.has_closed_peer_port and self.peer_host != LOOPBACK:
            errors.append("anyone could use the peer port.*(secret=|CERT_REQUIRED)")
        may_be_open = self.is_anonymous or (self.client_host == LOOPBACK and not self.secret)
        if has_client_port and not (self.has_closed_client_port or may_be_open):
            errors.append("anyone could use the client port.*require client certificates")
        return "|".join(errors)


def setups(*hosts):
    return [
        Setup(*pair, *rest)
        for pair in hosts
        for rest in itertools.product([None, SECRET], TLS, TLS)
    ]


@pytest.fixture(scope="module", autouse=True)
def isolation():
    devices = subprocess.check_output(["ip", "-json", "link", "show", "up"])
    if [each["ifname"] for each in json.loads(devices) if each] != ["lo"]:
        pytest.exit("these tests need their own network namespace: run test_open_ports.py", 1)
    subprocess.run(["ip", "address", "add", f"{PUBLIC}/32", "dev", "lo"], check=True)


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    authority, other = (Authority(tmp_path_factory.mktemp(name), name) for name in ("own", "other"))
    cert, key = authority.sign("member", hosts=(LOOPBACK, PUBLIC))
    client, foreign = authority.sign("client"), other.sign("stranger")
    return SimpleNamespace(ca=authority.file, cert=cert, key=key, client=client, foreign=foreign)


def contexts(files, kind):
    """Return the contexts of a server and of a member that connects to it."""
    if not kind:
        return None, None
    server, client = map(ssl.SSLContext, (ssl.PROTOCOL_TLS_SERVER, ssl.PROTOCOL_TLS_CLIENT))
    for each in server, client:
        each.load_cert_chain(files.cert, files.key)
        each.load_verify_locations(files.ca)
    server.verify_mode = ssl.CERT_REQUIRED if kind == "ca" else ssl.CERT_NONE
    return server, client


def trusting_context(identity=None):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    if identity:
        tls.load_cert_chain(*identity)
    return tls


def reachable(host):
    return PUBLIC if host == EVERYWHERE else host


class Member:
    """The only member of a group. Each way to start it raises ``ConfigError`` for a refusal."""

    def __init__(self, directory, files, setup, runner):
        self.run = runner.run
        self._directory, self._files, self._setup = directory, files, setup
        self._peer_port, self._client_port, self._metrics_port = free_ports(3)
        self.peer = f"{reachable(setup.peer_host)}:{self._peer_port}"
        self.client = f"{reachable(setup.client_host)}:{self._client_port}"
        self.data = directory / "data"

    def _engine_options(self):
        server, client = contexts(self._files, self._setup.peer_tls)
        listen = f"{self._setup.peer_host}:{self._peer_port}"
        tls = {"secret": self._setup.secret, "tls_server": server, "tls_client": client}
        return {"cluster": "shop", "listen": listen, **tls}

    @contextlib.asynccontextmanager
    async def engine(self):
        engine = NativeEngine("a", {"a": self.peer}, self.data, **self._engine_options())
        async with Node(Counter(), engine):
            yield

    @contextlib.contextmanager
    def replica(self, **changes):
        setup = self._setup
        options = {
            "client_address": f"{setup.client_host}:{self._client_port}",
            "metrics_address": f"{LOOPBACK}:{self._metrics_port}",
            "client_tls": contexts(self._files, setup.client_tls)[0],
            "expect_anonymous_clients": setup.is_anonymous,
            "accepted_secret": setup.accepted,
        }
        replica = Replica(
            "a", {"a": self.peer}, self.data, **self._engine_options() | options | changes
        )
        replica.replicate(Database())
        with replica:
            replica.wait_ready(WAIT_S)
            yield replica

    def _flags(self):
        setup, files = self._setup, self._files
        peer, client = (f"http{'s' * bool(it)}://" for it in (setup.peer_tls, setup.client_tls))
        yield f"--initial-cluster=a={peer}{self.peer}"
        yield f"--listen-peer-urls={peer}{setup.peer_host}:{self._peer_port}"
        yield f"--listen-client-urls={client}{setup.client_host}:{self._client_port}"
        yield f"--listen-metrics-urls=http://{LOOPBACK}:{self._metrics_port}"
        for prefix, kind in ("--peer-", setup.peer_tls), ("--", setup.client_tls):
            if kind:
                yield from (f"{prefix}cert-file={files.cert}", f"{prefix}key-file={files.key}")
            if kind == "ca":
                yield f"{prefix}trusted-ca-file={files.ca}"
        for name, secret in ("secret", setup.secret), ("accepted-secret", setup.accepted):
            if secret:
                (self._directory / name).write_text(f"{secret}\n")
                yield f"--{name}-file={self._directory / name}"
        if setup.is_anonymous:
            yield "--expect-anonymous-clients"

    @contextlib.contextmanager
    def serve(self):
        path = self._directory / "log"
        command = [
            *(sys.executable, "-m", "consensus.cli", "serve", "statemachines:Database", "--name=a"),
            *(f"--data-dir={self.data}", "--initial-cluster-token=shop", *self._flags()),
        ]

        def is_ready():
            if process.poll() is not None:
                (line,) = path.read_text().splitlines()
                raise ConfigError(line)
            return self.passes("readyz")

        with path.open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
            try:
                wait_until_sync(is_ready, WAIT_S)
                yield
            finally:
                process.kill()

    def passes(self, check):
        with contextlib.suppress(httpx.TransportError):
            url = f"http://{LOOPBACK}:{self._metrics_port}/{check}"
            return httpx.get(url, verify=False, trust_env=False, timeout=WAIT_S).is_success
        return False

    def _strangers(self):
        return None, trusting_context(), trusting_context(self._files.foreign)

    def gives_backup(self):
        """Return whether any stranger can download a backup."""
        for tls in self._strangers():
            url = f"{'https' if tls else 'http'}://{self.client}/backup"
            with (
                httpx.Client(verify=tls or False, trust_env=False, timeout=WAIT_S) as http,
                contextlib.suppress(httpx.TransportError),
            ):
                return http.post(url, json={"timeout_s": WAIT_S}).raise_for_status().is_success
        return False

    async def greets_peer(self):
        """Return whether any stranger learns the members of the group."""
        for tls in self._strangers():
            with contextlib.suppress(OSError):
                return bool(await describe_group(self.peer, "shop", WAIT_S, tls))
        return False

    def open_ports(self):
        return self.run(self.greets_peer()), self.gives_backup()


@pytest.fixture
def member(tmp_path, files, setup):
    with asyncio.Runner() as runner:
        yield Member(tmp_path, files, setup, runner)
        # Closing TLS needs the other side's answer, so the loop must outlive the member.
        sockets = [it.get_extra_info("socket") for it in runner.get_loop()._transports.values()]
        runner.run(wait_until(lambda: all(it.fileno() < 0 for it in sockets), WAIT_S))


MIXED = (PUBLIC, PUBLIC), (LOOPBACK, LOOPBACK), (LOOPBACK, EVERYWHERE), (EVERYWHERE, LOOPBACK)
ANONYMOUS = [attrs.evolve(each, is_anonymous=True) for each in setups(MIXED[0])]


@pytest.mark.parametrize("setup", [*setups(*MIXED), *ANONYMOUS], ids=str)
@pytest.mark.parametrize("host", ["replica", "serve"])
def test_a_member_does_not_start_or_keeps_strangers_out(host, setup, member):
    refusal = setup.refusal()
    if host == "serve" and setup.peer_tls == "certificate":
        refusal = "need --peer-trusted-ca-file"
    if refusal:
        with pytest.raises(ConfigError, match=refusal), getattr(member, host)():
            pass
        assert not member.data.exists()
        return
    with getattr(member, host)():
        closed = setup.has_closed_peer_port, setup.has_closed_client_port
        assert member.open_ports() == tuple(not each for each in closed)
        assert member.passes("health/strict")


PEER_SETUPS = [each for each in setups(*zip(HOSTS, HOSTS, strict=True)) if not each.client_tls]


@pytest.mark.parametrize("setup", PEER_SETUPS, ids=str)
def test_a_bare_engine_does_not_start_or_keeps_strangers_out(setup, member):
    async def is_open():
        async with member.engine():
            return await member.greets_peer()

    if refusal := setup.refusal(has_client_port=False):
        with pytest.raises(ConfigError, match=refusal):
            member.run(is_open())
        assert not member.data.exists()
    else:
        assert member.run(is_open()) != setup.has_closed_peer_port


@pytest.mark.parametrize("setup", PEER_SETUPS, ids=str)
def test_the_pysyncobj_engine_does_not_start_or_keeps_strangers_out(setup, member, files):
    # The member with the greater address connects, so this one waits for the other's greeting.
    host, _, port = member.peer.rpartition(":")
    other = f"{host}:9"
    options = {"listen": f"{setup.peer_host}:{port}"}
    if setup.peer_tls:
        options["tls_server"], options["tls_client"] = contexts(files, setup.peer_tls)
    members = {"a": member.peer, "b": other}
    settings = MemberSettings(
        name="a",
        members=members,
        directory=member.data,
        engine="pysyncobj",
        secret=setup.secret,
        options=options,
    )

    async def is_open():
        async with Node(Counter(), create_engine(settings)):
            reader, writer = await asyncio.open_connection(host, port)
            with contextlib.closing(writer):
                greeting = zlib.compress(pickle.dumps(other, 2))
                writer.write(struct.pack("i", len(greeting)) + greeting)
                return bool(await asyncio.wait_for(reader.read(1), WAIT_S))

    if setup.peer_tls or setup.refusal(has_client_port=False):
        refusal = "no option 'tls_server'" if setup.peer_tls else "anyone could use the peer port"
        with pytest.raises(ConfigError, match=refusal):
            member.run(is_open())
        assert not member.data.exists()
    else:
        assert member.run(is_open()) != setup.has_closed_peer_port


@pytest.mark.parametrize("setup", PEER_SETUPS, ids=str)
def test_a_syncobj_does_not_start_or_keeps_strangers_out(
    setup, member, files, request, tmp_path_factory, monkeypatch
):
    monkeypatch.setenv("HOME", str(tmp_path_factory.mktemp("home")))

    def node(own, others, password=None, tls=(None, None), **options):
        counter = ReplCounter()
        conf = SyncObjConf(
            password=password, tlsServerContext=tls[0], tlsClientContext=tls[1], **options
        )
        request.addfinalizer(SyncObj(own, others, conf, [counter]).destroy_synchronous)
        return counter

    own = {"password": setup.secret, "tls": contexts(files, setup.peer_tls)}
    port = member.peer.rpartition(":")[2]
    options = {"bindAddress": f"{setup.peer_host}:{port}", "journalFile": str(member.data), **own}
    if setup.refusal(has_client_port=False) or setup.peer_tls == "certificate":
        with pytest.raises(InvalidSetting, match=r"password|CERT_REQUIRED"):
            node(member.peer, [], **options)
        assert not [*member.data.parent.iterdir()]
        return
    node(member.peer, [], **options).inc(sync=True, timeout=WAIT_S)
    foreign = contexts(files, "ca")[1]
    foreign.load_cert_chain(*files.foreign)
    others = [node(None, [member.peer], SECRET * 2), node(None, [member.peer], tls=(None, foreign))]
    with monkeypatch.context() as other_user:
        other_user.setenv("HOME", str(tmp_path_factory.mktemp("home")))
        others.append(node(None, [f"{LOOPBACK}:{port}"]))  # without a password, only loopback
    wait_until_sync(node(None, [member.peer], **own).get, WAIT_S)
    time.sleep(0.3)
    assert [each.get() for each in others] == [0, 0, 0]


@pytest.mark.parametrize(
    "setup",
    [Setup(secret="none", accepted=SECRET), Setup(secret=SECRET, accepted="none")],
    ids=str,
)
@pytest.mark.parametrize("host", ["replica", "serve"])
def test_the_rotation_to_a_first_secret_fails_the_strict_check(host, member):
    with getattr(member, host)(), SyncClient([member.client], secret=SECRET) as client:
        assert member.open_ports() == (True, True)
        assert member.passes("health") and not member.passes("health/strict")
        (problem,) = client.report().problems
        assert problem.code == "secret-changing" and "anyone can use" in problem.text


@pytest.mark.parametrize("setup", [Setup(accepted=SECRET), Setup(secret="none")], ids=str)
@pytest.mark.parametrize("host", ["replica", "serve"])
def test_a_member_that_loses_one_of_its_two_secrets_does_not_open_its_ports(host, member):
    with pytest.raises(ConfigError, match="accepted_secret="), getattr(member, host)():
        pass
    assert not member.data.exists()


@pytest.mark.parametrize("setup", [Setup(secret=SECRET)])
def test_an_optional_client_certificate_is_no_protection(member, files):
    tls, _ = contexts(files, "ca")
    tls.verify_mode = ssl.CERT_OPTIONAL
    with pytest.raises(ConfigError, match="CERT_REQUIRED"), member.replica(client_tls=tls):
        pass


@pytest.mark.parametrize("setup", [Setup(client_host=LOOPBACK)])
def test_a_name_that_resolves_differently_at_the_second_lookup(member, monkeypatch):
    async def resolve(_):
        return [LOOPBACK]

    monkeypatch.setattr(exposure, "resolve", resolve)
    with pytest.raises(ConfigError, match="anyone could use the peer port"), member.replica():
        pass
    assert member.open_ports() == (False, False)


@pytest.mark.parametrize("setup", [Setup(client_host=LOOPBACK)])
def test_a_refused_restore_writes_nothing_and_a_secret_corrects_it(member, tmp_path):
    backup = tmp_path / "backup"
    with member.replica(secret=SECRET) as replica:
        replica.backup(backup)
    member.data = tmp_path / "restored"
    with pytest.raises(ConfigError, match="the same secret="), member.replica(restore=backup):
        pass
    assert not member.data.exists()
    with member.replica(restore=backup, secret=SECRET):
        assert member.open_ports() == (False, False)


@pytest.mark.parametrize("setup", [Setup(secret=SECRET, client_tls="ca")])
def test_each_remedy_for_a_certificate_without_a_ca_keeps_the_data(member, files):
    def execute(statement, **options):
        with SyncClient([member.client], **options) as client:
            return proxy(client, Database, timeout_s=WAIT_S).execute(statement)["rows"]

    only_certificate, (cert, key) = contexts(files, "certificate")[0], files.client
    with member.replica(client_tls=only_certificate, expect_anonymous_clients=True):
        execute("CREATE TABLE kept AS SELECT 5", cacert=files.ca)
    with (
        pytest.raises(ConfigError, match="require client certificates"),
        member.replica(client_tls=only_certificate),
    ):
        pass
    certificates = {"cacert": files.ca, "cert": cert, "key": key}
    for changes, options in ({}, certificates), ({"client_tls": None}, {"secret": SECRET}):
        with member.replica(**changes):
            assert not member.gives_backup() and member.passes("health/strict")
            assert execute("SELECT * FROM kept", **options)[0][0] == 5


@pytest.mark.filterwarnings("ignore:ssl.TLSVersion.TLSv1_1")
@pytest.mark.parametrize(
    "setup", [Setup(secret=SECRET, client_tls=it, is_anonymous=True) for it in TLS[:2]], ids=str
)
def test_the_versions_of_tls_are_those_in_the_security_page(setup, member):
    def accepts(version):
        tls = trusting_context() if setup.client_tls else context_of_client(SECRET)
        tls.set_ciphers("ALL:@SECLEVEL=0")
        tls.minimum_version = tls.maximum_version = ssl.TLSVersion[f"TLSv{version}"]
        name = getattr(tls, "server_name", None)
        with contextlib.suppress(OSError), socket.create_connection(address, WAIT_S) as connection:
            tls.wrap_socket(connection, server_hostname=name).close()
            return True

    address = PUBLIC, int(member.client.rpartition(":")[2])
    with member.serve():
        accepted = [*filter(accepts, ["1_1", "1_2", "1_3"])]
    assert accepted == (["1_2", "1_3"] if setup.client_tls else ["1_3"])
