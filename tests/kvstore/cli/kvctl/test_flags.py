"""kvctl has the commands, flags and exit codes of etcdctl 3.7."""

import codecs
import itertools
import re
from pathlib import Path

import httpx
import pytest

from consensus.runtime.security.tls import TlsFiles, client_context
from kvstore.client import endpoints
from tests.certificates import Authority
from tests.clusters import Cluster, Program
from tests.kvstore.cli.kvctl.running import kvctl, last_error
from tests.kvstore.cli.kvctl.their_flags import THEIR_FLAG, etcdctl
from tests.kvstore.server.names import names as names

pytestmark = pytest.mark.slow

MISSING = ("check", "make-mirror")
COMPATIBILITY = Path(__file__).parents[4] / "docs/kvstore/COMPATIBILITY.md"


def helps(*words):
    """Yield each command of etcdctl with its help."""
    text = etcdctl([*words, "--help"], {}).stdout.decode()
    yield words, text
    for section in re.findall(r"^.*[Cc]ommands:?\n((?:  \S.*\n)+)", text, re.MULTILINE):
        for name in (line.split()[0] for line in section.splitlines()):
            if name not in MISSING:
                yield from helps(*words, name)


@pytest.mark.interop
def test_each_command_has_the_flags_of_etcdctl():
    texts = dict(helps())
    texts[()] = etcdctl(["options"], {}).stdout.decode()
    assert "--consistency" in texts["member", "list"]
    missing, compared = [], 0
    for words, text in texts.items():
        ours = kvctl([*words, "--help"] if words else ["options"], {})
        assert ours.status == 0, words
        known = re.findall(r"(?<![\w-])--?[\w-]+", ours.stdout.decode())
        for short, long, value in THEIR_FLAG.findall(text):
            compared += 1
            missing += [(*words, flag) for flag in (short, long) if flag and flag not in known]
            if not value and long != "--help":
                given = itertools.product(filter(None, (short, long)), ("true", "false"))
                forms = [[*words, f"{flag}={truth}", "--help"] for flag, truth in given]
                missing += [form for form in forms if kvctl(form, {}).status]
    assert missing == []
    assert compared > 100


def test_missing_commands_are_listed():
    for name in MISSING:
        assert kvctl([name, "--help"], {}).status == 1
        assert f"`{name}`" in COMPATIBILITY.read_text(encoding="utf-8")


@pytest.fixture(scope="module")
def here(tmp_path_factory):
    with Cluster(Program.kvstore(), tmp_path_factory.mktemp("member"), 1) as cluster:
        yield {"ETCDCTL_ENDPOINTS": cluster.endpoints[0]}


@pytest.mark.interop
@pytest.mark.parametrize(
    ("words", "status", "same_error"),
    [
        (["lock", "m", "--", "sh", "-c", "exit 24"], 24, True),
        (["lock", "m", "--", "sh", "-c", "kill -TERM $$"], 255, True),
        (["lock", "m", "--", "no-such-program"], 1, False),
        (["member", "list", "--consistency", "s"], 0, True),
        (["member", "list", "--consistency", "x"], 4, False),
        (["del", "x", "y", "--range"], 0, True),
        (["put", "a", "1", "--keepalive-time=1s", "--keepalive-timeout=30s"], 0, True),
        (["put", "a", "1" * 200, "--max-request-bytes=100"], 1, False),
        (["put", "a", "1" * 200, "--max-request-bytes=300"], 0, True),
        (["member", "list", "--max-recv-bytes=10"], 1, False),
        (["get", "none", "--max-recv-bytes=100"], 0, True),
        (["get", "a", "--max-recv-bytes=10", "--max-request-bytes=20"], 2, True),
        (["lease", "keep-alive", "--once", "1"], 2, True),
    ],
)
def test_same_exit_code(here, words, status, same_error):
    ours, theirs = kvctl(words, here), etcdctl(words, here)
    assert (ours.status, theirs.returncode) == (status, status), (ours, theirs)
    assert ours.stdout == theirs.stdout
    if same_error:
        assert last_error(ours.stderr) == last_error(theirs.stderr)


@pytest.mark.parametrize(("time", "time_ms"), [("1s", 6000), ("1m", 60000), ("0s", 2**31 - 1)])
def test_keepalive_flags_reach_the_channel(here, monkeypatch, time, time_ms):
    options, open_channel = {}, endpoints.open_channel

    def record(target, given, credentials):
        options.update(given)
        return open_channel(target, given, credentials)

    monkeypatch.setattr(endpoints, "open_channel", record)
    assert (
        kvctl(["get", "a", f"--keepalive-time={time}", "--keepalive-timeout=9s"], here).status == 0
    )
    assert options["grpc.keepalive_time_ms"] == time_ms
    assert options["grpc.keepalive_timeout_ms"] == 9000


def test_endpoints_are_discovered(here, names):
    port = here["ETCDCTL_ENDPOINTS"].rpartition(":")[2]
    names.ports["_etcd-client-blue._tcp.cluster.test."] = [port]
    names.ports["_etcd-client-ssl-blue._tcp.cluster.test."] = None
    flags = ["-d", "cluster.test.", "--discovery-srv-name=blue"]
    assert f"http://localhost:{port}".encode() in kvctl(["endpoint", "status", *flags], {}).stdout
    secure = kvctl(["get", "a", *flags, "--insecure-discovery=false"], {})
    assert secure.status == 1 and b"ignoring discovered insecure endpoint" in secure.stderr
    absent = kvctl(["get", "a", *flags[:2]], {})
    assert absent.status == 1 and b"has no SRV records" in absent.stderr


def test_a_discovered_server_needs_only_its_host_in_its_certificate(names, tmp_path):
    authority = Authority(tmp_path / "pki")
    cert, key = authority.sign("server")
    flags = [f"--cert-file={cert}", f"--key-file={key}"]
    cluster = Cluster(Program.kvstore(), tmp_path, 1, flags)
    cluster.tls = client_context(TlsFiles(trusted_ca=authority.file))
    with cluster:
        port = cluster.endpoints[0].rpartition(":")[2]
        names.ports["_etcd-client-ssl._tcp.cluster.test."] = [port]
        words = ["put", "a", "1", "-d=cluster.test.", "--insecure-discovery=false"]
        done = kvctl([*words, f"--cacert={authority.file}"], {})
    assert done.stdout == b"OK\n", done


def test_input_may_begin_with_a_byte_order_mark(here):
    script = b'version("new") = "0"\r\n\r\nput new 1\r\n\r\n\r\n'
    assert kvctl(["txn"], here, codecs.BOM_UTF8 + script).stdout.startswith(b"SUCCESS")


def test_a_token_replaces_the_user(tmp_path):
    (tmp_path / "key").write_text("k" * 40)
    flags = ["--bcrypt-cost=4", f"--auth-token=jwt,sign-method=HS256,priv-key={tmp_path / 'key'}"]
    with Cluster(Program.kvstore(), tmp_path, 1, flags) as cluster:
        here = {"ETCDCTL_ENDPOINTS": cluster.endpoints[0]}
        password = codecs.BOM_UTF8 + b"secret\r\n"
        assert kvctl(["user", "add", "root", "--interactive=false"], here, password).status == 0
        assert kvctl(["auth", "enable"], here).status == 0
        url = f"http://{cluster.endpoints[0]}/v3/auth/authenticate"
        root = {"name": "root", "password": "secret"}
        token = httpx.post(url, json=root, timeout=60).json()["token"]
        assert kvctl(["put", "a", "1", f"--auth-jwt-token={token}\n"], here).stdout == b"OK\n"
        assert kvctl(["lock", "m", "true"], here | {"ETCDCTL_AUTH_JWT_TOKEN": token}).status == 0
        wrong = kvctl(["lease", "list", "--auth-jwt-token=x"], here)
        assert (wrong.status, wrong.stderr) == (2, b"Error: etcdserver: invalid auth token\n")
        assert kvctl(["get", "a", "--auth-jwt-token=\u00e4"], here).status == 128
