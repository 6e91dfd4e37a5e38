"""A member logs who has sent each administrative request."""

import logging
import re

import httpx
import pytest

from consensus import Replica
from consensus.launcher.ports import free_addresses
from statemachines import Counter
from tests.consensus.hosting.ports.protections import protection


@pytest.mark.slow_variants
@pytest.mark.parametrize("kind", ["secret", "certificate", "none", "none with TLS"])
async def test_the_log_has_the_request_the_peer_and_the_credential(kind, tmp_path, caplog):
    caplog.set_level(logging.INFO, "consensus.administration")
    peer, address = free_addresses(2)
    options, tls = protection(kind, tmp_path)
    replica = Replica("a", {"a": peer}, tmp_path / "a", client_address=address, **options)
    counter = replica.replicate(Counter())

    async def status_of(method, path, tls=tls, **fields):
        url = f"{'https' if tls else 'http'}://{address}{path}"
        async with httpx.AsyncClient(verify=tls or False, trust_env=False, timeout=90) as http:
            body = {"timeout_s": 60, **fields} if method == "POST" else None
            return (await http.request(method, url, json=body)).status_code

    with replica:
        counter.add(1)
        assert await status_of("GET", "/status") == await status_of("GET", "/hash") == 200
        assert await status_of("POST", "/propose") == 400
        assert await status_of("POST", "/log", contains="private") == 200
        assert await status_of("POST", "/backup") == 200
        assert await status_of("POST", "/leader", target=7) == 400
    lines = [each.getMessage() for each in caplog.records if each.name.endswith("administration")]
    subject = " subject='commonName=client'" if kind == "certificate" else ""
    assert [re.sub(r":\d+'", ":PORT'", each) for each in lines] == [
        f"administrative request request='POST {path}' peer='127.0.0.1:PORT' "
        f"credential='{kind.split()[0]}'{subject}"
        for path in ("/log", "/backup", "/leader")
    ]
    assert not any(address in each for each in lines)
