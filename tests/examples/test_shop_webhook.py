"""The guide's additions to the shop deliver a webhook, and retry it after an error."""

import importlib
import json
import os
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from consensus.testing import ReplicaGroup
from statemachines import Queue
from tests.docs.manual import ROOT
from tests.examples.reader import blocks
from tests.waiting import wait_until_sync


@pytest.mark.slow
def test_a_paid_order_reaches_the_warehouse_at_the_second_attempt(tmp_path, monkeypatch):
    push, machines, worker = blocks("WRITING", "Call a webhook", language="py")
    source = (ROOT / "examples/shop/shop.py").read_text()
    source = source.replace(".paid = True\n", f".paid = True\n        {push.strip()}\n")
    (tmp_path / "webhook_shop.py").write_text(f"{source}\n{machines}")
    monkeypatch.syspath_prepend(tmp_path)
    module = importlib.import_module("webhook_shop")
    kinds = {name: type(each) for name, each in module.machines().machines.items()}
    requests = []

    class Warehouse(BaseHTTPRequestHandler):
        def do_POST(self):
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            requests.append((self.headers["Idempotency-Key"], body))
            self.send_response(503 if len(requests) == 1 else 204)
            self.end_headers()

    def is_done():
        size = group.proxy(Queue, "webhooks").size()
        group.advance(size.get("delayed", 0))  # more time would let a claim expire
        return requests and not size["bytes"]

    with (
        ReplicaGroup(kinds, size=1, ports=True) as group,
        HTTPServer(("127.0.0.1", 0), Warehouse) as server,
    ):
        shop, line = group.proxy(module.Shop), module.Line(item="tea", count=1)
        shop.restock(line)
        shop.pay(order := shop.place("ada", [line]))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        environment = os.environ | {
            "RAFTYARD_ENDPOINTS": group.client_address("a"),
            "WEBHOOK_URL": f"http://127.0.0.1:{server.server_port}",
            "no_proxy": "127.0.0.1",
        }
        command = sys.executable, "-c", worker
        with subprocess.Popen(command, env=environment, stderr=subprocess.PIPE) as process:
            try:
                wait_until_sync(is_done, 60)
            finally:
                process.kill()
                server.shutdown()
            assert b"job 1: Server error '503" in process.stderr.read()
    assert requests == [(f"paid-{order}", {"order": str(order), "event": "paid"})] * 2
