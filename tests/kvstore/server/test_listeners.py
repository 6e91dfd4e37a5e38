"""The services on each port of a member."""

from __future__ import annotations

import asyncio
import ssl
from pathlib import Path
from typing import Any

import grpc
import httpx
import pytest

from kvstore.client import AsyncClient
from kvstore.flags.urls import parse_urls
from kvstore.rpc.app import host_name
from kvstore.server.listeners import bind_urls
from tests.certificates import Authority
from tests.consensus.runtime.loopback import BOTH, dual_stack, served
from tests.interop import free_ports
from tests.kvstore.rpc.member import running_member

REBOUND = {"host": "page.example"}


async def status(url: str, headers: dict[str, str] | None = None, **client: Any) -> int:
    async with httpx.AsyncClient(**client) as http:
        return (await http.get(url, headers=headers)).status_code


@dual_stack
async def test_unspecified_addresses_serve_both_families(tmp_path: Path) -> None:
    port, metrics = free_ports(2)
    flags = (
        *("--listen-client-urls", f"http://[::]:{port}"),
        *("--listen-metrics-urls", f"http://:{metrics}"),
    )
    async with running_member(tmp_path, *flags):
        for host in ("127.0.0.1", "[::1]"):
            assert await status(f"http://{host}:{port}/health") == 200
            assert await status(f"http://{host}:{metrics}/metrics") == 200


@dual_stack
def test_each_address_family_may_be_listed() -> None:
    (port,) = free_ports(1)
    urls = parse_urls(f"http://[::]:{port},http://0.0.0.0:{port}", "listen-client-urls")
    six, four = bind_urls(urls, "listen-client-urls")
    with six, four:
        assert tuple(served(six)) == BOTH


async def test_http_on_a_port_of_its_own(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    flags = ("--listen-client-http-urls", f"http://127.0.0.1:{port}")
    async with running_member(tmp_path, *flags) as (_, address):
        async with httpx.AsyncClient() as http:
            for path in ("/health", "/version", "/metrics"):
                assert (await http.get(f"http://127.0.0.1:{port}{path}")).status_code == 200
                refused = await http.get(f"http://{address}{path}")
                assert refused.status_code == 404
                assert "--listen-client-http-urls" in refused.text
            put = {"key": "YQ==", "value": "MQ=="}
            answer = await http.post(f"http://127.0.0.1:{port}/v3/kv/put", json=put)
            assert answer.status_code == 200
        async with AsyncClient([address]) as client:
            found = await client.get("a")
            assert found is not None
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
            call = channel.unary_unary("/etcdserverpb.KV/Range")
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await call(b"", timeout=10)
            assert caught.value.code() is grpc.StatusCode.UNIMPLEMENTED


@pytest.mark.slow
async def test_the_host_whitelist_applies_to_plain_http_only(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    cert, key = authority.sign("ann")
    plain, secure, metrics = free_ports(3)
    context = ssl.create_default_context(cafile=authority.file)
    flags = (
        *("--host-whitelist", "Good.Example,127.0.0.1,[::1]:1,"),
        *("--listen-client-http-urls", f"https://127.0.0.1:{secure},http://127.0.0.1:{plain}"),
        *("--listen-metrics-urls", f"http://127.0.0.1:{metrics}"),
        *("--cert-file", str(cert), "--key-file", str(key)),
    )
    async with running_member(tmp_path, *flags):
        health = f"http://127.0.0.1:{plain}/health"
        assert await status(health) == 200
        assert await status(health, {"host": "good.example:99"}) == 200
        assert await status(health, {"host": "[::1]"}) == 200
        assert await status(health, REBOUND) == 421
        assert await status(health, {"host": "["}) == 421
        assert await status(f"http://127.0.0.1:{metrics}/metrics", REBOUND) == 200, "as with etcd"
        for http2 in (False, True):
            url = f"https://127.0.0.1:{secure}/health"
            assert await status(url, REBOUND, verify=context, http2=http2) == 200


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("A.example:80", "a.example"),
        ("a.example", "a.example"),
        ("[::1]:80", "::1"),
        ("[::1]", "::1"),
        ("::1", "::1"),
        ("10.0.0.1:", "10.0.0.1"),
        ("", ""),
        ("[", ""),
    ],
)
def test_hosts_are_compared_without_port_and_case(text: str, name: str) -> None:
    assert host_name(text) == name


async def test_tls_limits_of_the_client_port(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    cert, key = authority.sign("ann")
    flags = ("--cert-file", str(cert), "--key-file", str(key), "--tls-min-version=TLS1.3")
    async with running_member(tmp_path, *flags, scheme="https") as (_, address):
        context = ssl.create_default_context(cafile=authority.file)
        assert await status(f"https://{address}/health", verify=context) == 200
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        with pytest.raises(httpx.ConnectError):
            await status(f"https://{address}/health", verify=context)


@dual_stack
async def test_the_peer_port_serves_both_families_within_the_tls_limits(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    cert, key = authority.sign("ann", hosts=("127.0.0.1", "::1"))
    (port,) = free_ports(1)
    flags = (
        *("--engine", "native", "--listen-peer-urls", f"https://[::]:{port}"),
        *("--initial-advertise-peer-urls", f"https://127.0.0.1:{port}"),
        *("--peer-cert-file", str(cert), "--peer-key-file", str(key)),
        *("--cipher-suites", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"),
    )
    allowed, other = "ECDHE-ECDSA-AES128-GCM-SHA256", "ECDHE-ECDSA-AES256-GCM-SHA384"
    async with running_member(tmp_path, *flags):
        for host in BOTH:
            context = ssl.create_default_context(cafile=authority.file)
            context.maximum_version = ssl.TLSVersion.TLSv1_2
            context.set_ciphers(allowed)
            _, writer = await asyncio.open_connection(host, port, ssl=context)
            assert writer.get_extra_info("cipher")[0] == allowed
            writer.close()
            context.set_ciphers(other)
            with pytest.raises(OSError):
                await asyncio.open_connection(host, port, ssl=context)


@dual_stack
async def test_the_peer_port_of_pysyncobj_serves_both_families(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    password = tmp_path / "password"
    password.write_text("the password of these members")
    flags = (
        *("--engine", "pysyncobj", "--peer-password-file", str(password)),
        *("--listen-peer-urls", f"http://0.0.0.0:{port}"),
        *("--initial-advertise-peer-urls", f"http://127.0.0.1:{port}"),
    )
    async with running_member(tmp_path, *flags):
        for host in BOTH:
            _, writer = await asyncio.open_connection(host, port)
            writer.close()
