"""A program in JavaScript reads the pages of the guide's web API in their order."""

import json
import os
import subprocess
import sys

import httpx
import pytest

from consensus.launcher.ports import free_ports
from consensus.testing import ReplicaGroup
from examples.shop.shop import Line, Shop
from tests.docs.manual import ROOT
from tests.interop import require_program
from tests.waiting import wait_until_sync

READER = """
const pages = [];
for (let query = ""; query !== null; ) {
  const { orders, next } = await (await fetch(process.argv[1] + query)).json();
  pages.push(orders.map((order) => order.lines[0].count));
  query = next && `?after=${next}`;
}
console.log(JSON.stringify(pages));
"""


def status_of(url):
    try:
        return httpx.get(url, timeout=60, trust_env=False).status_code
    except httpx.ConnectError:
        return None


@pytest.mark.slow
def test_javascript_reads_the_newest_orders_first(caplog):
    node, (port,) = require_program("node"), free_ports(1)
    with ReplicaGroup(Shop, size=1, ports=True) as group:  # its time stands still
        shop, endpoint = group.proxy(Shop), group.client_address("a")
        shop.restock(Line(item="tea", count=1000))
        for count in range(1, 24):
            shop.place("ada", [Line(item="tea", count=count)])
        assert [order.lines[0].count for order in shop.orders_of("ada")] == [*range(1, 24)]

        command = [sys.executable, "-m", "uvicorn", "web:app", "--port", str(port)]
        environment = os.environ | {"RAFTYARD_ENDPOINTS": endpoint, "PYTHONPATH": str(ROOT)}
        url = f"http://127.0.0.1:{port}/orders/ada"
        with subprocess.Popen(command, cwd=ROOT / "examples/shop", env=environment) as web:
            try:
                wait_until_sync(lambda: status_of(url) == 200, 120)
                script = [node, "--input-type=module", "--eval", READER, url]
                pages = json.loads(subprocess.check_output(script, timeout=120))
                assert status_of(f"{url}?after=wrong") == 400
            finally:
                web.kill()
        assert pages == [[*range(23, 3, -1)], [3, 2, 1]]

        call = {"method": "newest", "args": {"customer": "ada", "after": "wrong"}}
        answer = httpx.post(f"http://{endpoint}/query", json=call, timeout=60, trust_env=False)
        assert answer.status_code == 400 and "not a cursor" in answer.text
    assert "a query raised an exception" in caplog.text and "Traceback" not in caplog.text
