"""Follows each procedure of docs/kvstore/OPERATIONS.md, and checks its result."""

from __future__ import annotations

import json
import os
import re
import shlex
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import grpc
import pytest

from consensus import __version__
from tests.docs.manual import SECTIONS, Shell, blocks
from tests.interop import require_etcd, require_program
from tests.kvstore.etcdsnapshot.servers import Connection
from tests.upgrade.releases import previous_release
from tests.waiting import wait_until_sync

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    with closing(Shell(tmp_path)) as shell:
        yield shell


def connect(shell: Shell, member: int) -> Connection:
    files = [shell.directory / name for name in ("ca.pem", "root.key", "root.pem")]
    tls = grpc.ssl_channel_credentials(*map(Path.read_bytes, files)) if files[0].exists() else None
    return Connection(shell.endpoints[member], tls)


def call(shell: Shell, path: str, member: int = 0, **fields: Any) -> Any:
    with connect(shell, member) as server:
        return server.call(path, **fields)


def contents(shell: Shell, member: int = 0) -> dict[str, Any]:
    with connect(shell, member) as server:
        return server.contents()


def start_cluster(shell: Shell, secure: bool = True) -> dict[str, Any]:
    """Start the example cluster with some data; return its contents."""
    shell.follow("The example cluster")
    call(shell, "Lease/LeaseGrant", ID=7, TTL=5000)
    call(shell, "KV/Put", key=b"title", value=b"hello", lease=7)
    call(shell, "Auth/UserAdd", name="ann", password="secret")
    if secure:
        shell.follow("Move a cluster to TLS")
        shell.follow("Enable authentication")
        assert call(shell, "Auth/AuthStatus").enabled
    return contents(shell)


def test_every_section_with_commands_has_a_test() -> None:
    source = Path(__file__).read_text()
    assert [title for title in SECTIONS if blocks(title) and f'("{title}")' not in source] == []


@pytest.mark.drill("OPERATIONS.md#back-up-and-restore")
def test_backups(shell: Shell, tmp_path: Path) -> None:
    before = start_cluster(shell)
    save, restore = blocks("Back up and restore")
    shell.run(save)
    call(shell, "KV/Put", key=b"title", value=b"after the backup")
    processes = shell.run("cat *.pid")
    failing = restore.replace("backup.db", "missing.db")
    assert shell.run(f"set +e\n{failing}\necho $?; set -e") != "0\n"
    assert shell.run("cat *.pid; kvctl get title") == f"{processes}title\nafter the backup\n"
    shell.run(restore)
    for member in range(3):
        after = contents(shell, member)
        assert all(after[part] == before[part] for part in ("keys", "leases", "users"))
        assert after["compact revision"] == before["revision"] + 10**9

    crontab_command = shell.follow("Scheduled backups").split(maxsplit=5)[5]
    as_cron = f"env -i /bin/sh -c {shlex.quote(crontab_command)}"
    shell.run("mkdir backups; for d in 6 8; do touch -d -${d}days backups/kvstore-$d.db; done")
    shell.run(f"stop 0; until {as_cron}; do sleep 1; done")
    new, kept = sorted((tmp_path / "backups").iterdir())
    assert kept.name == "kvstore-6.db"
    assert f", {after['revision']}, " in shell.run(f"kvctl snapshot status {new}")
    os.utime(kept, (0, 0))
    assert shell.run(f"stop 1; stop 2; {as_cron} || echo failed").endswith("failed\n")
    assert kept.exists()


STAND_INS = """
top=$PWD
systemctl() ( cd "$top"; $1 $host )
runuser() { shift 3; "$@"; }
kubectl() {
  case "$1 ${4-}" in
    get*) echo raftyard ;;
    create*) cat > pod.yaml ;;
    exec*) ( cd host${2#restore-}; while [ "$1" != -- ]; do shift; done; shift; "$@" ) ;;
    "scale 0") for host in 0 1 2; do stop $host; done ;;
    "scale 3") for host in 0 1 2; do start $host; done ;;
  esac
}
for n in 0 1 2; do echo ETCD_DATA_DIR=host$n/data >> infra$n.env; done
"""


def test_restores_of_deployments(shell: Shell, tmp_path: Path) -> None:
    before = start_cluster(shell)
    shell.run(blocks("Back up and restore")[0] + STAND_INS)

    def check_and_change() -> None:
        shell.run("wait_healthy")
        after = contents(shell, 2)
        assert all(after[part] == before[part] for part in ("keys", "leases", "users"))
        assert after["compact revision"] == before["revision"] + 10**9
        call(shell, "KV/Put", key=b"title", value=b"after the backup")

    for block in blocks("Restore under systemd"):
        local = block.replace("/var/lib/kvstore", "host$host").replace("-o kvstore", "")
        local = local.replace("/etc/kvstore/kvstore.env", "./infra$host.env")
        shell.run(f"for host in 0 1 2; do {local} done")
    check_and_change()

    (block,) = blocks("Restore under Kubernetes")
    local = block.replace("kvstore-$1.kvstore-members.default.svc", "127.0.1.1$1")
    shell.run(local.replace("kvstore-", "infra"))
    check_and_change()
    assert (tmp_path / "host0/data.~1~/member").is_dir()
    assert "passed" in shell.run("kubernetes-validate --strict pod.yaml")


@pytest.mark.drill("OPERATIONS.md#replace-a-member", "OPERATIONS.md#recover-from-quorum-loss")
def test_lost_members(shell: Shell) -> None:
    before = start_cluster(shell)
    old_ids = {member.ID for member in call(shell, "Cluster/MemberList").members}
    shell.follow("Replace a member")
    members = call(shell, "Cluster/MemberList", linearizable=True).members
    assert [member.name for member in members if member.ID not in old_ids] == ["infra2"]
    assert [member.isLearner for member in members] == [False] * 3
    assert contents(shell, 2) == before

    shell.run("stop 1; stop 2")
    shell.follow("Recover from quorum loss")
    assert contents(shell) == before
    assert len(call(shell, "Cluster/MemberList").members) == 1


def test_upgrade_and_restart(shell: Shell, tmp_path: Path) -> None:
    (tmp_path / "old").mkdir()
    for name, module in (("kvstore", "server"), ("kvctl", "kvctl")):
        command = f'exec {sys.executable} -m kvstore.cli.{module} "$@"'
        (tmp_path / "old" / name).write_text(
            f"#!/bin/sh\nexport PYTHONPATH={previous_release().tree}\n{command}\n"
        )
    shell.run("chmod +x old/*; PATH=$PWD/old:$PATH")
    before = start_cluster(shell, secure=False)
    assert "Raftyard Version: 0.12.0" in shell.run("kvstore --version")
    shell.follow("Upgrade")

    def known_releases() -> list[str]:
        files = tmp_path.rglob("member/engine/identity.json")
        found = [json.loads(file.read_text()).get("releases", {}) for file in files]
        return [release for each in found for release in each.values()]

    wait_until_sync(lambda: known_releases() == [__version__] * 6, 60, "all run this release")
    shell.run(blocks("Back up and restore")[0])  # the old kvctl can read what it saves

    processes = set(shell.run("cat *.pid").split())
    shell.follow("Rolling restart")
    assert processes.isdisjoint(shell.run("cat *.pid").split())
    assert contents(shell) == before


def test_certificates(shell: Shell) -> None:
    start_cluster(shell)
    # With TLS 1.2 the handshake itself shows whether the certificate is accepted.
    peer = "openssl s_client -tls1_2 -connect 127.0.1.10:2380 -cert {0}.pem -key {0}.key >&2"
    shell.run(peer.format("peer1"))
    assert shell.run(peer.format("root") + " || echo refused") == "refused\n"
    assert shell.run("kvctl member list").count("https://") == 6
    renew, show, replace_authority = blocks("Renew certificates")
    old = shell.run(show)
    shell.run(renew)
    new = shell.run("openssl x509 -in infra0.pem -noout -serial -enddate")
    wait_until_sync(lambda: shell.run(show) == new != old, 60, "the new certificate")

    shell.run("cp root.pem old.pem; cp root.key old.key")
    shell.run(replace_authority)
    assert shell.run("kvctl get title") == "title\nhello\n"
    request = "curl --cacert ca.pem --cert {0}.pem --key {0}.key https://127.0.1.10:2379/version"
    assert "etcdserver" in shell.run(request.format("root"))
    assert shell.run(request.format("old") + " || echo refused") == "refused\n"


def test_disk_space(shell: Shell, tmp_path: Path) -> None:
    shell.run("export ETCD_QUOTA_BACKEND_BYTES=2000000")
    start_cluster(shell)

    def put(times: int) -> None:
        for _ in range(times):
            call(shell, "KV/Put", key=b"large", value=bytes(200_000))

    with pytest.raises(grpc.RpcError, match="database space exceeded"):
        put(20)
    wait_until_sync(lambda: bool(call(shell, "Maintenance/Alarm").alarms), 60, "the alarm")
    recover, prevent = blocks("Space quota and compaction")
    shell.run(recover)
    put(1)
    shell.run(prevent)
    put(20)

    shell.run("truncate -s 100M infra0.log")
    shell.follow("Log rotation")
    wait_until_sync(lambda: any(tmp_path.glob("infra0-*.log.gz")), 60, "a compressed log")
    assert (tmp_path / "infra0.log").read_text().startswith("{")


@pytest.mark.interop
def test_monitoring(shell: Shell) -> None:
    shell.run(f"PATH=$PATH:{Path(require_program('prometheus')).parent}")
    start_cluster(shell)
    assert shell.follow("Check the cluster").count(shell.endpoints[2]) == 2
    assert "etcd_server_has_leader 1" in shell.follow("Monitoring")
    metrics = shell.run("curl -fsS http://127.0.1.10:2381/metrics")
    assert all(name in metrics for name in re.findall(r"raftyard_\w+", SECTIONS["Monitoring"]))
    api = "curl -fs http://127.0.1.10:9090/api/v1"
    query = f"{api}/query -d 'query=sum(etcd_server_has_leader)'"
    shell.run(f"""until {query} | grep '"3"'; do sleep 1; done""")
    assert '"type":"alerting"' in shell.run(f"{api}/rules")


@pytest.mark.interop
def test_migrations(shell: Shell, tmp_path: Path) -> None:
    shell.run(f"PATH={Path(require_etcd('etcdutl')).parent}:$PATH")
    before = start_cluster(shell)
    shell.follow("Migrate to etcd")
    assert (tmp_path / "infra2.etcd/member/snap/db").exists()
    assert contents(shell, 2) == before
    call(shell, "KV/Put", key=b"title", value=b"written to etcd")
    before = contents(shell)
    shell.follow("Migrate from etcd")
    assert (tmp_path / "infra2.etcd/member/db/state.mdb").exists()
    assert contents(shell, 2) == before
