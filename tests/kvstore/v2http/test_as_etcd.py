"""The same requests and clients on the v2 API of kvstore and of a real etcd 3.4."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import etcd
import httpx
import pytest

from tests.clusters import Cluster, Program
from tests.interop import require_program
from tests.kvstore.cli.kvctl.running import etcdctl
from tests.kvstore.cli.kvctl.v2_scenarios import SCENARIOS, comparable

pytestmark = [pytest.mark.interop, pytest.mark.slow]

REQUESTS = """
GET /, GET /a, PUT /a value=1, PUT /a value=%C3%A4+%26, GET /a, GET /a/
PUT /a?value=query value=form
PUT /a?prevExist=false value=2, PUT /a?prevExist=true value=3, PUT /b?prevExist=true value=3
PUT /b?prevExist=false, PUT /a?prevValue=3 value=4, PUT /a?prevValue=3 value=5, PUT /x?prevValue=3
PUT /a?prevValue=, PUT /a?prevIndex=x, PUT /a?ttl=x, PUT /a?ttl=-1, GET /a?recursive=maybe
PUT /a?wait=true, PUT /a?noValueOnSuccess=true value=6, PUT /a/below value=1, POST /a value=1
DELETE /a?prevValue=1, DELETE /a?prevValue=6, DELETE /a, DELETE /b?dir=true, PUT / value=1
DELETE /?recursive=true, PUT /t value=1&ttl=500, GET /t, PUT /t refresh=true&ttl=500
PUT /t refresh=true&ttl=900&prevExist=true, PUT /t refresh=true&ttl=900&prevValue=1
PUT /t refresh=true&ttl=900&prevValue=2, PUT /t refresh=true, PUT /t refresh=true&ttl=5&value=1
PUT /x refresh=true&ttl=5, PUT /t value=2&ttl=&prevExist=true, PUT /d dir=true, PUT /d dir=true
PUT /d dir=true&prevExist=false, PUT /d value=1, PUT /d?prevValue=1, PUT /d?prevExist=true value=1
GET /d, PUT /d/e/f value=1, PUT /d/e-f value=1, PUT /d/_hidden value=1, PUT /d/%C3%A4%20 value=1
GET /d/_hidden, GET /d?sorted=true, GET /?recursive=True&sorted=true&quorum=true, DELETE /d
PUT /d dir=true&prevExist=true&ttl=500, PUT /d refresh=true&ttl=500&prevExist=true
DELETE /d?dir=true, DELETE /d?prevValue=1
DELETE /d/e?recursive=true, DELETE /d?recursive=true, POST /q value=1, POST /q dir=true
GET /q?sorted=true
"""


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[str]]:
    require_program("etcd")
    directory = tmp_path_factory.mktemp("v2")
    with (
        Cluster(Program.kvstore(), directory, 1, ["--enable-v2"]) as ours,
        Cluster(Program.etcd(), directory, 1, ["--enable-v2"]) as theirs,
    ):
        yield [f"http://{cluster.endpoints[0]}" for cluster in (ours, theirs)]


@pytest.fixture
def urls(servers: list[str]) -> list[str]:
    """The URLs of kvstore and etcd, both without keys."""
    with httpx.Client(timeout=30) as client:
        for url in servers:
            for node in client.get(f"{url}/v2/keys").json()["node"].get("nodes", ()):
                client.delete(f"{url}/v2/keys{node['key']}?recursive=true")
    return servers


def without_numbers(response: httpx.Response) -> tuple[int, Any]:
    """Return status and body without indexes and times, which each server has of its own."""
    text = re.sub(r'([iI]ndex"|"ttl"|"expiration"):[^,}]+', r"\1:0", response.text)
    return response.status_code, json.loads(re.sub(r"\d{20}", "N", text))


def test_responses(urls: list[str]) -> None:
    form = {"content-type": "application/x-www-form-urlencoded"}
    different = []
    with httpx.Client(headers=form, timeout=30) as client:
        for line in re.split(", |\n", REQUESTS.strip()):
            method, path, body, *_ = [*line.split(), ""]
            ours, theirs = (
                without_numbers(client.request(method, f"{url}/v2/keys{path}", content=body))
                for url in urls
            )
            if ours != theirs:
                different.append(f"{line}\n{ours}\n{theirs}")
    assert not different, "\n".join(different)


@pytest.mark.parametrize("name", sorted(SCENARIOS.keys() - {"arguments"}))
def test_etcdctl(name: str, urls: list[str]) -> None:
    for command in SCENARIOS[name]:
        ours, theirs = (
            comparable(command, etcdctl(command, {"ETCDCTL_API": "2", "ETCDCTL_ENDPOINTS": url}))
            for url in urls
        )
        assert ours == theirs, command


@pytest.mark.filterwarnings("ignore::DeprecationWarning", "ignore::FutureWarning")
@pytest.mark.parametrize("server", [0, 1], ids=["kvstore", "etcd"])
def test_python_etcd(urls: list[str], server: int) -> None:
    client = etcd.Client(port=httpx.URL(urls[server]).port, allow_reconnect=True)
    assert client.machines == client.leader["clientURLs"] == [urls[server]]
    written = client.write("/session", "alive", ttl=2)
    expired = client.watch("/session", index=written.modifiedIndex + 1, timeout=30)
    assert (expired.action, expired._prev_node.value) == ("expire", "alive")
    with pytest.raises(etcd.EtcdKeyNotFound):
        client.read("/session")
    client.write("/counter", "0")
    with pytest.raises(etcd.EtcdCompareFailed):
        client.test_and_set("/counter", "2", "1")

    def increment(_: int) -> None:
        with etcd.Lock(client, "counter"):
            client.write("/counter", int(client.read("/counter").value) + 1)

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(increment, range(12)))
    assert client.read("/counter").value == "12"
    client.http.clear()
