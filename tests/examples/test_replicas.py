"""The web applications, each on real processes and servers."""

import contextlib
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
import pytest

from tests.consensus.served import Served
from tests.interop import free_ports
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parents[2]


@pytest.fixture
def start(tmp_path):
    with contextlib.ExitStack() as running:

        def start(*arguments, **variables):
            environment = {**os.environ, "PYTHONPATH": str(ROOT), **variables}
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
            process = subprocess.Popen(
                [sys.executable, "-m", *arguments], cwd=tmp_path, env=environment, **pipes
            )
            running.enter_context(process)
            running.callback(process.terminate)
            return process

        yield start


def check_visits(ports):
    urls = [f"http://127.0.0.1:{port}/visits/home" for port in ports]
    with httpx.Client(timeout=60, trust_env=False) as http, ThreadPoolExecutor(4) as pool:

        def all_answer():
            with contextlib.suppress(httpx.TransportError):
                return all(http.get(url).is_success for url in urls)
            return False

        wait_until_sync(all_answer, 90)
        assert all(each.json()["today"] for each in pool.map(http.post, urls * 8))
        assert {http.get(url).json()["total"] for url in urls} == {8 * len(urls)}
        assert http.post(urls[0] + "e" * 100).status_code == 409


@pytest.mark.parametrize(
    "server",
    [
        "uvicorn examples.web.fastapi_app:app --no-access-log --port {}",
        "gunicorn examples.web.flask_app:app --threads 8 --bind 127.0.0.1:{}",
    ],
    ids=["fastapi", "flask"],
)
def test_each_web_server_is_a_member(start, server):
    ports = free_ports(4)
    addresses = [f"127.0.0.1:{port}" for port in ports[2:]]
    for port, address in zip(ports, addresses, strict=False):
        start(*server.format(port).split(), ADDRESS=address, MEMBERS=",".join(addresses))
    check_visits(ports[:2])


def test_forked_django_workers_are_clients(start, tmp_path):
    with Served(tmp_path, machine="examples.web.visits:Visits", size=1) as served:
        (port,) = free_ports(1)
        server = (
            f"gunicorn examples.web.django_app:app --workers 2 --preload --bind 127.0.0.1:{port}"
        )
        start(*server.split(), ENDPOINTS=served.endpoints[0])
        check_visits([port])
