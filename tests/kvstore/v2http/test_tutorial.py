"""The commands of an etcd tutorial, with a real etcdctl on three members."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.clusters import Cluster, Program
from tests.interop import require_program
from tests.kvstore.cli.kvctl.running import clean_environment, etcdctl, kvctl
from tests.waiting import wait_until_sync

pytestmark = [pytest.mark.interop, pytest.mark.slow]


def test_tutorial(tmp_path: Path) -> None:
    command, output = [require_program("etcdctl"), "watch", "-f", "-r", "/config"], tmp_path / "out"
    with Cluster(Program.kvstore(), tmp_path) as cluster, output.open("wb") as out:
        here = {"ETCDCTL_API": "2", "ETCDCTL_ENDPOINTS": f"http://{cluster.endpoints[0]}"}

        def run(*arguments: str) -> bytes:
            result = etcdctl(("--timeout=30s", "--total-timeout=30s", *arguments), here)
            assert result.status == 0, result
            return result.stdout

        assert run("set", "/config/title", "tizi365") == b"tizi365\n"
        assert run("get", "/config/title") == b"tizi365\n"
        assert kvctl(("get", "/config/title"), here).stdout == b"tizi365\n"
        kvctl(("set", "foo", "bar"), here)
        assert run("rm", "foo") == b"PrevNode.Value: bar\n"
        assert run("cluster-health").endswith(b"cluster is healthy\n")
        assert run("member", "list").count(b"isLeader=false") == 2
        with subprocess.Popen(command, env=clean_environment(here), stdout=out) as watch:
            try:
                wait_until_sync(lambda: run("set", "/config/a", "1") in output.read_bytes(), 30)
                run("set", "/config/name", "1232")
                run("set", "/config/ttl", "1232")
                expected = b"[set] /config/name\n1232\n[set] /config/ttl\n1232\n"
                wait_until_sync(lambda: output.read_bytes().endswith(expected), 30)
            finally:
                watch.kill()
