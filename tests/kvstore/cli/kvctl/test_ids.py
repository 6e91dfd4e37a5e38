"""Leases and numbers as people type them, and as ``lease grant`` and JSON print them."""

from __future__ import annotations

import json
import secrets
from collections.abc import Iterator

import pytest

from kvstore.cli.kvctl.failures import Failure
from kvstore.cli.kvctl.golang import parse_id
from kvstore.cli.kvctl.txn import parse_compare
from kvstore.lease_ids import new_lease_id
from kvstore.v2.leases import DIRECTORY_LEASES
from tests.kvstore.cli.kvctl.running import kvctl
from tests.kvstore.processes import Process, cluster

LEASE = 0x694D77AA9E38260F


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("694d77aa9e38260f", LEASE),
        (str(LEASE), LEASE),
        ("000000000000007b", 0x7B),
        ("123", 0x123),
        ("0", 0),
        ("1234567890123456", 0x1234567890123456),
        ("12345678901234567", 12345678901234567),
    ],
)
def test_a_lease_in_either_form(text: str, found: int) -> None:
    assert parse_id(text) == found
    assert parse_compare(f'lease("k") = "{text}"').lease == found


@pytest.mark.parametrize("choose", [lambda _: 0, lambda limit: limit - 1], ids=["low", "high"])
def test_a_chosen_lease_id_is_unambiguous(choose, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(secrets, "randbelow", choose)
    lease = new_lease_id()
    assert parse_id(str(lease)) == parse_id(f"{lease:016x}") == lease
    assert lease < DIRECTORY_LEASES.start


@pytest.mark.parametrize("text", ["nothing", "", "-", "f" * 17, "9" * 20, "ß"])
def test_invalid_lease_id_is_reported(text: str) -> None:
    with pytest.raises(Failure, match=f'"{text}" is not a lease ID'):
        parse_compare(f'lease("k") = "{text}"')


@pytest.mark.parametrize("target", ["version", "create", "mod"])
@pytest.mark.parametrize("text", ["x", "", "9" * 20])
def test_invalid_number_is_refused(target: str, text: str) -> None:
    with pytest.raises(Failure, match="invalid txn compare request"):
        parse_compare(f'{target}("k") = "{text}"')


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Process]:
    """A kvstore."""
    with cluster("kvstore", tmp_path_factory.mktemp("ids")) as (server,):
        yield server


@pytest.mark.slow
def test_a_transaction_compares_a_lease(server: Process) -> None:
    here = {"ETCDCTL_ENDPOINTS": server.endpoint}
    granted = kvctl(("lease", "grant", "600"), here).stdout.split()[1].decode()
    kvctl(("put", "k", "v", "--lease", granted), here)
    shown = json.loads(kvctl(("get", "k", "-w", "json"), here).stdout)["kvs"][0]["lease"]
    for text, outcome in ((granted, b"SUCCESS"), (str(shown), b"SUCCESS"), ("7b", b"FAILURE")):
        done = kvctl(("txn",), here, f'lease("k") = "{text}"\n\nget k\n\nget k\n\n'.encode())
        assert done.stdout.startswith(outcome), (text, done)
    for text in ("nothing", "f" * 17):
        refused = kvctl(("put", "k", "v", "--lease", text), here)
        assert refused.stderr.startswith(b"Error: bad lease ID"), refused
        assert text.encode() in refused.stderr
    revoked = kvctl(("lease", "revoke", str(shown)), here)
    assert revoked.stdout == f"lease {granted} revoked\n".encode()
