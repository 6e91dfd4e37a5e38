"""A JSON call that is far too large is rejected without being parsed."""

import json

import httpx
import pytest

from consensus.hosting.ports import routing
from tests.consensus.hosting.conftest import hosts  # noqa: F401
from tests.consensus.hosting.hosts import addresses

# ruff: noqa: F811

BYTES_MAX = 100_000


@pytest.fixture
def propose(hosts):
    (address,) = addresses("a").values()
    hosts.start_all(addresses("a"), {"a": address}, command_bytes_max=BYTES_MAX)
    return lambda body: httpx.post(f"http://{address}/propose", content=body, verify=False)


def call(text):
    return json.dumps({"method": "Notes.add", "args": {"text": text}})


def test_it_gets_the_usual_error_without_being_parsed(propose, monkeypatch):
    parsed = propose(call("x" * BYTES_MAX))
    monkeypatch.delattr(routing, "_parse_object")
    early = propose(call([0] * BYTES_MAX))
    assert early.json()["error"] == parsed.json()["error"] == "CommandTooLarge"
    assert early.status_code == parsed.status_code


def test_white_space_and_escapes_do_not_count(propose):
    assert propose(call("x") + " " * 3 * BYTES_MAX).json()["result"] == 1
    assert propose(call("@").replace("@", r"\u0041" * (BYTES_MAX // 2))).json()["result"] == 2
