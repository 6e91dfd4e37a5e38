"""Only the user who has the printed address reaches the console."""

from __future__ import annotations

import asyncio

import httpx
import pytest

from consensus.console.server import serving
from consensus.errors import ConfigError


@pytest.fixture
async def http():
    async def answer(_):
        return {"answered": True}

    async with (
        serving({"report": answer}, 0) as address,
        httpx.AsyncClient(base_url=address, trust_env=False, verify=False) as client,
    ):
        yield client


async def test_responses_restrict_the_browser_and_set_no_cookie(http):
    own = {"origin": f"http://127.0.0.1:{http.base_url.port}"}
    responses = [await http.get(name) for name in ("", "main.js", "console.css")]
    for response in (*responses, await http.post("api/report", json={}, headers=own)):
        assert response.status_code == 200
        assert "default-src 'none'" in response.headers["content-security-policy"]
        assert "set-cookie" not in response.headers
    assert response.headers["cache-control"] == "no-store"
    assert (await http.get("%2e%2e/server.py")).status_code == 404
    assert (await http.get("api/report")).status_code == 404


@pytest.mark.parametrize("prefix", ["/", "//", "/wrong/", "/%ff/"])
async def test_every_request_needs_the_token(http, prefix):
    for method, path in (("GET", ""), ("GET", "main.js"), ("POST", "api/report")):
        url = f"http://127.0.0.1:{http.base_url.port}{prefix}{path}"
        response = await http.request(method, url, json={})
        assert response.status_code == 403
        assert http.base_url.path not in response.text


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"host": "localhost:9", "origin": "http://localhost:9"}, 200),  # a tunnel
        ({"host": "other.test"}, 403),
        ({"host": "localhost.other.test"}, 403),
        ({"origin": "http://other.test"}, 403),
        ({"origin": "http://127.0.0.1:9"}, 403),
        ({"origin": "null"}, 403),
        ({"sec-fetch-site": "same-site"}, 403),
    ],
)
async def test_other_sites_are_refused_even_with_the_token(http, headers, status):
    assert (await http.post("api/report", json={}, headers=headers)).status_code == status


async def test_a_port_in_use_is_named(http):
    with pytest.raises(ConfigError, match="Choose another --port"):
        async with serving({}, http.base_url.port):
            pass


async def test_a_stop_during_a_request_logs_no_error(caplog):
    handler = asyncio.get_running_loop().create_future()

    async def never_answer(_):
        handler.set_result(asyncio.current_task())
        await asyncio.Event().wait()

    async with httpx.AsyncClient(trust_env=False, timeout=60, verify=False) as client:
        async with serving({"report": never_answer}, 0) as address:
            request = asyncio.create_task(client.post(f"{address}api/report", json={}))
            task = await handler
        await asyncio.wait([task])
        with pytest.raises(httpx.TransportError):
            await request
    assert [each for each in caplog.records if each.name.startswith("uvicorn")] == []
