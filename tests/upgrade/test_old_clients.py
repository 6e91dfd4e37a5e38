"""Programs that still run with an earlier release use members of the present one."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from tests.kvstore.cli.kvctl.running import clean_environment, kvctl
from tests.upgrade import contents
from tests.upgrade.cluster import PASSWORD, USER
from tests.upgrade.releases import ROOT, Release
from tests.upgrade.servers import MACHINE, Group

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

KVCTL = "from kvstore.cli.kvctl import main; main()"


def run_old(old: Release, words: Sequence[str], variables: dict[str, str]) -> bytes:
    """Run Python in the tree of an earlier release; return what it printed."""
    done = subprocess.run(
        [sys.executable, *words],
        cwd=old.tree,
        env=clean_environment({"PYTHONPATH": str(ROOT), **variables}),
        capture_output=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout


def use(old: Release, kind: str, endpoints: Sequence[str]) -> Any:
    """Run the user's program with an earlier release."""
    return json.loads(run_old(old, ["-m", "tests.upgrade.client_program", kind, *endpoints], {}))


async def read(endpoints: Sequence[str]) -> dict[str, Any]:
    """What the store has, as the present client tells it."""
    async with contents.root(endpoints) as client:
        return await contents.read(client)


def test_kvstore(tmp_path: Path, old: Release) -> None:
    with Group(tmp_path, members=("m0",)).running() as endpoints:
        assert use(old, "kvstore", endpoints) == asyncio.run(read(endpoints))
        here = {"ETCDCTL_ENDPOINTS": endpoints[0], "ETCDCTL_USER": f"{USER}:{PASSWORD}"}
        for command in (
            ("get", "/many/", "--prefix", "-w", "json"),
            ("lease", "list"),
            ("role", "get", "reader"),
            ("member", "list", "-w", "table"),
        ):
            assert run_old(old, ["-c", KVCTL, *command], here) == kvctl(command, here).stdout


def test_custom_machine(tmp_path: Path, old: Release) -> None:
    with Group(tmp_path, machine=MACHINE, members=("m0",)).running() as endpoints:
        assert use(old, "machine", endpoints) == contents.read_stock(endpoints)
        assert sum(contents.read_stock(endpoints).values()) == sum(range(1, 6))
