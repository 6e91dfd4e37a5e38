"""The advice that kvctl prints after common mistakes."""

from __future__ import annotations

import asyncio
from pathlib import Path

from tests.certificates import Authority
from tests.kvstore.cli.kvctl.running import kvctl
from tests.kvstore.rpc.member import running_member


async def test_the_replacement_for_cluster_health_works(tmp_path: Path) -> None:
    advice = kvctl(("cluster-health",), {"ETCDCTL_API": "2"}).stderr.decode().split("`")[1]
    variable, _, *words = advice.split()
    name, value = variable.split("=")
    async with running_member(tmp_path) as (_, address):
        flags = (f"--endpoints={address}", "--dial-timeout=60s", "--command-timeout=60s")
        done = await asyncio.to_thread(kvctl, (*words, *flags), {name: value})
    assert done.status == 0, done.stderr


async def test_a_revoked_client_is_told_about_its_certificate(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    server_cert, server_key = authority.sign("server")
    cert, key = authority.sign("ann")
    async with running_member(
        tmp_path,
        f"--cert-file={server_cert}",
        f"--key-file={server_key}",
        f"--trusted-ca-file={authority.file}",
        f"--client-crl-file={authority.revoke(cert)}",
        scheme="https",
    ) as (_, address):
        files = (f"--cacert={authority.file}", f"--cert={cert}", f"--key={key}")
        flags = (f"--endpoints={address}", "--dial-timeout=60s", "--command-timeout=60s")
        done = await asyncio.to_thread(kvctl, ("get", "a", *flags, *files), {})
    assert b"your certificate" in done.stderr
