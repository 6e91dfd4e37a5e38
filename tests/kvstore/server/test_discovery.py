"""Discovery with a DNS server on loopback, and with etcd and kvstore as the service."""

from __future__ import annotations

import http.server
import threading
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest

from consensus.errors import ConfigError
from kvstore.client import AsyncClient, Client, Tls
from kvstore.server.bootstrap import complete_config
from kvstore.server.config import load_config
from tests.certificates import Authority
from tests.clusters import Cluster, Program
from tests.interop import require_etcd, require_program
from tests.kvstore.processes import READY, Process, Processes, assert_one_cluster, https, listed
from tests.kvstore.rpc.member import running_member
from tests.kvstore.server import commands
from tests.kvstore.server.names import NameServer
from tests.kvstore.server.names import names as names

PLAIN, SECURE = "_etcd-server._tcp.cluster.test.", "_etcd-server-ssl._tcp.cluster.test."
SIZE = "/_etcd/registry/token/_config/size"


class Proxy(http.server.ThreadingHTTPServer):
    """An HTTP proxy that passes all requests to ``service``, and records their URLs."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), ProxyHandler)
        self.service = httpx.Client(timeout=60, trust_env=False)
        self.urls: list[str] = []


class ProxyHandler(http.server.BaseHTTPRequestHandler):
    server: Proxy

    def do_GET(self) -> None:
        self.server.urls.append(self.path)
        response = self.server.service.request(
            self.command,
            httpx.URL(self.path).raw_path.decode(),
            headers=self.headers.items(),
            content=self.rfile.read(int(self.headers.get("content-length", 0))),
        )
        self.send_response(response.status_code)
        self.end_headers()
        self.wfile.write(response.content)

    def do_PUT(self) -> None:
        self.do_GET()


@pytest.fixture
def proxy() -> Iterator[Proxy]:
    with Proxy() as server, server.service:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


async def discover(tmp_path: Path, *flags: str) -> list[str]:
    config = load_config([f"--data-dir={tmp_path / 'new'}", *flags], {})
    return list((await complete_config(config, None, lambda: None)).initial_cluster)


@pytest.mark.slow
def test_srv_records_are_needed_only_for_the_first_start(
    members: Processes, names: NameServer
) -> None:
    a, b, c = cluster = members("a", "b", "c")
    c.peer = https(c.peer)
    for service, hosts in (("server-blue", [a, b]), ("server-ssl-blue", [c])):
        ports = [host.peer.rpartition(":")[2] for host in hosts]
        names.ports[f"_etcd-{service}._tcp.cluster.test."] = ports
    flags = ("--discovery-srv=cluster.test", "--discovery-srv-name=blue", "--peer-auto-tls")
    for member in cluster:
        member.command = names.command
        member.start(*flags)
    assert_one_cluster(cluster)
    names.ports.clear()
    a.start(*flags)
    assert_one_cluster(cluster)


@pytest.mark.slow
def test_without_an_own_authority_peers_need_a_certificate_for_the_domain(
    members: Processes, names: NameServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority = Authority(tmp_path)
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.file))  # the system's authorities
    a, b = cluster = members("a", "b")
    names.ports[SECURE] = [member.peer.rpartition(":")[2] for member in cluster]

    def start(member: Process, host: str, *flags: str) -> None:
        member.kill()
        member.command, member.peer = names.command, https(member.peer)
        cert, key = authority.sign(member.name, hosts=(host,))
        files = (f"--peer-cert-file={cert}", f"--peer-key-file={key}")
        member.start("--discovery-srv=cluster.test", *files, *flags)

    start(a, "cluster.test")
    start(b, "localhost")  # the target of its record
    a.wait_for("no TLS connection to a peer", "cluster.test")
    b.wait_for("is valid for localhost", "--discovery-srv domain cluster.test")
    assert READY not in a.log and "--peer-cert-file:" not in a.log
    start(b, "cluster.test")
    assert_one_cluster(cluster)
    for member in cluster:
        start(member, "localhost", f"--peer-trusted-ca-file={authority.file}")
    assert_one_cluster(cluster)


@pytest.mark.slow
def test_kvstore_as_the_service_behind_a_proxy(members: Processes, proxy: Proxy) -> None:
    service, a, b = members("service", "a", "b")
    service.start()
    service.wait_for(READY)
    proxy.service.base_url = httpx.URL(service.client)
    proxy.service.put("/v2/keys/token/_config/size", data={"value": "2"}).raise_for_status()
    url = f"{service.spare}/v2/keys/token"  # nothing listens there
    a.start(f"--discovery={url}", f"--discovery-proxy={a.spare}")
    a.wait_for("the discovery service cannot be reached", "--discovery-proxy")
    a.start(f"--discovery={url}", f"--discovery-proxy=http://127.0.0.1:{proxy.server_port}")
    b.start(f"--discovery={url}", f"--discovery-proxy=127.0.0.1:{proxy.server_port}")
    assert_one_cluster([a, b])
    assert f"{url}/_config/size" in proxy.urls


@pytest.mark.parametrize(
    "url", ["ftp://127.0.0.1:1", "http://127.0.0.1:port", "127.0.0.1:99999", "http://"]
)
@pytest.mark.parametrize("flag", ["--discovery", "--discovery-proxy"])
async def test_wrong_urls(tmp_path: Path, flag: str, url: str) -> None:
    with pytest.raises(ConfigError, match=f"^{flag}: "):
        await discover(tmp_path, "--discovery=http://127.0.0.1:1/token", f"{flag}={url}")


@pytest.mark.parametrize(
    ("ports", "message"),
    [
        ({}, "no SRV records for _etcd-server-ssl._tcp.cluster.test or _etcd-server._tcp"),
        ({PLAIN: ["1"]}, "cannot find local member 'default' .* they have http://localhost:1,"),
        ({SECURE: ["2380"]}, "they have https://localhost:2380, and .* is http://localhost:2380"),
        ({PLAIN: ["2380"], SECURE: None}, "the query for _etcd-server-ssl.* failed"),
    ],
)
async def test_wrong_srv_records(
    tmp_path: Path, names: NameServer, ports: dict[str, list[str] | None], message: str
) -> None:
    names.ports = ports
    with pytest.raises(ConfigError, match=message):
        await discover(tmp_path, "--discovery-srv=cluster.test")


@pytest.mark.slow
@pytest.mark.interop
@pytest.mark.parametrize("api", ["v2", "v3"])
def test_etcd_as_the_service(members: Processes, tmp_path: Path, api: str) -> None:
    command = (require_program("etcd"), "--enable-v2") if api == "v2" else (require_etcd(),)
    with Cluster(Program("etcd", command), tmp_path, size=1) as service:
        a, b, late = members("a", "b", "late")
        (endpoint,) = service.endpoints
        if api == "v2":
            url = f"http://{endpoint}/v2/keys/discovery/token"
            httpx.put(f"{url}/_config/size", data={"value": "2"}, timeout=60).raise_for_status()
            flags = [f"--discovery={url}"]
        else:
            with Client(endpoint, timeout_s=60) as client:
                client.put(SIZE, "2")
            flags = [f"--discovery-endpoints={endpoint}", "--discovery-token=token"]
        a.start(*flags)
        a.wait_for("waiting for members to register")
        late.start(*flags, "--name=a")
        late.wait_for("found duplicate name")
        a.start(*flags)
        b.start(*flags)
        assert_one_cluster([a, b])
        late.start(*flags)
        late.wait_for("cluster is full", "use `kvctl member add`")
    b.start(*flags)
    assert_one_cluster([a, b])
    commands.command(a, "member", "add", late.name, f"--peer-urls={late.peer}")
    late.start(f"--initial-cluster={listed([a, b, late])}", "--initial-cluster-state=existing")
    assert_one_cluster([a, b, late])


@pytest.mark.slow
async def test_a_new_token_bootstraps_another_cluster(tmp_path):
    async with running_member(tmp_path) as (_, address), AsyncClient(address) as client:
        service = f"--discovery-endpoints={address}"
        late = service, "--name=late", "--initial-advertise-peer-urls=http://127.0.0.1:1"
        await client.put(SIZE, "1")
        assert await discover(tmp_path, service, "--discovery-token=token") == ["default"]
        with pytest.raises(ConfigError, match="a new token for a new cluster"):
            await discover(tmp_path, *late, "--discovery-token=token")
        await client.put(SIZE.replace("token", "other"), "1")
        assert await discover(tmp_path, *late, "--discovery-token=other") == ["late"]


@pytest.mark.slow
async def test_a_service_with_tls_and_users(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    cert, key = authority.sign("service")
    files = (f"--cert-file={cert}", f"--key-file={key}", f"--trusted-ca-file={authority.file}")
    tls = Tls(str(authority.file), str(cert), str(key))
    async with (
        running_member(tmp_path, *files, "--bcrypt-cost=4", scheme="https") as (_, address),
        AsyncClient(address, tls=tls, timeout_s=60) as client,
    ):
        options = (
            f"endpoints={address}",
            "token=token",
            f"cacert={authority.file}",
            f"cert={cert}",
            f"key={key}",
        )
        flags = [f"--discovery-{option}" for option in options]
        with pytest.raises(ConfigError, match=f"size key not found: set {SIZE}"):
            await discover(tmp_path, *flags)
        await client.put(SIZE, "three")
        with pytest.raises(ConfigError, match="size key is bad"):
            await discover(tmp_path, *flags)
        await client.put(SIZE, "1")
        await client.user_add("root", "secret")
        await client.user_grant_role("root", "root")
        await client.auth_enable()
        with pytest.raises(ConfigError, match="check --discovery-user"):
            await discover(tmp_path, *flags, "--discovery-user=root:wrong")
        assert await discover(tmp_path, *flags, "--discovery-user=root:secret") == ["default"]
