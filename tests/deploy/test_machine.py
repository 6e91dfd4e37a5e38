"""Starts members with the command lines of deploy/machine, as processes on loopback."""

from __future__ import annotations

import os
import re
import socket
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from tests.deploy.hosts import DEPLOY, ROOT, SECRET, TIMEOUT_S, UNIT, Hosts, start_unit
from tests.deploy.statefulset import CONTAINER, SPEC, pod_host, start_pod
from tests.interop import require_program
from tests.waiting import wait_until_sync

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def assert_intact(hosts, host, value):
    """Check that the group has its data, takes a command, and has no warning."""
    assert hosts.value_on(host) == value
    hosts.put_on(host)
    with hosts.client(host) as client:
        wait_until_sync(lambda: not client.report().problems, TIMEOUT_S)


def test_systemd_accepts_the_unit(tmp_path):
    unit = tmp_path / "raftyard@shop.service"
    unit.write_text(UNIT)
    command = [require_program("systemd-analyze"), "verify", "--man=no", unit]
    assert unit.name not in subprocess.check_output(command, stderr=subprocess.STDOUT, text=True)


def test_manifests_match_the_schemas_of_kubernetes():
    directory = DEPLOY / "kubernetes"
    names = yaml.safe_load((directory / "kustomization.yaml").read_text())["resources"]
    names.append("jobs.yaml")
    command = [Path(sys.executable).with_name("kubernetes-validate"), "--strict", *names]
    output = subprocess.check_output(command, cwd=directory, text=True)
    assert output.count("passed for resource") == 6


def test_the_patch_for_backups_gives_a_valid_manifest(tmp_path):
    manifest = yaml.safe_load((DEPLOY / "kubernetes/statefulset.yaml").read_text())
    for addition in yaml.safe_load((DEPLOY / "kubernetes/backups.yaml").read_text()):
        target = manifest
        for step in addition["path"].split("/")[1:-1]:
            target = target[int(step) if step.isdecimal() else step]
        target.append(addition["value"])
    (tmp_path / "patched.yaml").write_text(yaml.safe_dump(manifest))
    command = [Path(sys.executable).with_name("kubernetes-validate"), "--strict", "patched.yaml"]
    assert "passed for resource" in subprocess.check_output(command, cwd=tmp_path, text=True)


@pytest.mark.drill("PRODUCTION.md#add-or-replace-a-member")
@pytest.mark.drill("PRODUCTION.md#remove-a-member")
def test_the_unit_founds_a_group_only_on_request(tmp_path, capfd):
    with Hosts(tmp_path) as hosts, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        assert start_unit(hosts, "host-a").wait(TIMEOUT_S) != 0
        assert "forbids this member to bootstrap a group" in capfd.readouterr().err

        manager.bind(f"\0machine-test-{os.getpid()}")
        manager.settimeout(TIMEOUT_S)
        start_unit(hosts, "host-a", START="", NOTIFY_SOCKET=f"@machine-test-{os.getpid()}")
        while b"READY=1" not in manager.recv(1000):  # also without a majority
            pass
        for host in "host-b", "host-c":
            start_unit(hosts, host, START="")
        hosts.wait_for("/health", "host-a", "host-b", "host-c")
        value = hosts.put_on("host-a")

        hosts.stop("host-b")
        start_unit(hosts, "host-b")
        hosts.wait_for("/health", "host-b")
        hosts.stop("host-c", lose_disk=True)
        with hosts.client("host-a") as client:
            client.remove_member("c")
        joining = {"MEMBERS": "d=http://host-c:7001", "FLAGS": "--join http://host-a:7001"}
        start_unit(hosts, "host-c", NAME="d", **joining)
        hosts.wait_for("/health", "host-c")
        assert hosts.value_on("host-c") == value

        with hosts.client("host-a") as client:
            client.remove_member("b")
        hosts.processes["host-b"].terminate()
        assert_intact(hosts, "host-c", value)


@pytest.mark.drill("PRODUCTION.md#restore-a-backup")
def test_shards_and_a_restore(tmp_path):
    page = (ROOT / "docs/library/PRODUCTION.md").read_text()
    exec(re.search(r"```python\n(.*?)```", page, re.DOTALL)[1], example := {})
    alone = {"MEMBERS": "a=http://host-a:7001"}
    with Hosts(tmp_path / "0") as first, Hosts(tmp_path / "1") as second:
        for hosts, group in (first, "shard0"), (second, "shard1"):
            start_unit(hosts, "host-a", group, START="", **alone)
            hosts.wait_for("/health", "host-a")
        groups = [[hosts.address("host-a", 8001)] for hosts in (first, second)]
        shards = example["Shards"](groups, SECRET)
        with shards.clients[0] as client, shards.clients[1]:
            for key in "abcdefgh":
                shards.of(key).put(key, 1)
            stored = [{key for key in "abcdefgh" if each.get(key)} for each in shards.maps]
            assert all(stored) and stored[0] ^ stored[1] == set("abcdefgh")
            value = first.put_on("host-a")
            client.backup(tmp_path / "backup")

        for start in f"--restore {tmp_path / 'backup'}", "--no-bootstrap":
            first.stop("host-a", lose_disk="restore" in start)
            start_unit(first, "host-a", "shard0", START=start, **alone)
            first.wait_for("/health", "host-a")
            assert first.value_on("host-a") == value
        assert_intact(first, "host-a", value)


def test_pods_found_a_group_once_and_then_join_it(tmp_path):
    pods = [pod_host(number) for number in range(SPEC["replicas"])]
    with Hosts(tmp_path) as hosts:
        with socket.create_server(("127.0.0.1", 0)) as service:
            hosts.ports["machine.test.svc", "7001"] = service.getsockname()[1]
            service.settimeout(TIMEOUT_S)
            early = start_pod(hosts, 1)
            service.accept()[0].close()  # it asks for a running group, and founds none
            early.kill()
            early.wait()
            assert not list(tmp_path.rglob("identity.json"))
        hosts.ports["machine.test.svc", "7001"] = hosts.ports[pods[0], "7001"]

        for number in range(len(pods)):
            start_pod(hosts, number, founding=True, BACKUP_DIR=str(tmp_path / "backups"))
        for probe in "startupProbe", "livenessProbe", "readinessProbe":
            hosts.wait_for(CONTAINER[probe]["httpGet"]["path"], *pods)
        value = hosts.put_on(pods[0])
        wait_until_sync(lambda: list(tmp_path.glob("backups/*.backup")), TIMEOUT_S)

        hosts.stop(pods[2], lose_disk=True)
        start_pod(hosts, 2)
        hosts.wait_for("/health", pods[2])

        for number in 1, 2:
            hosts.stop(pods[number])
            start_pod(hosts, number)
            hosts.wait_for("/health", pods[number])
            assert hosts.value_on(pods[number]) == value


@pytest.mark.drill("PRODUCTION.md#recover-from-quorum-loss")
def test_a_recovery_survives_restarts_and_can_be_repeated(tmp_path):
    alone = {"MEMBERS": "a=http://host-a:7001"}
    with Hosts(tmp_path) as hosts:

        def restart_survivor(flags):
            hosts.stop("host-a")
            start_unit(hosts, "host-a", START=f"--no-bootstrap {flags}", **alone)
            hosts.wait_for("/readyz", "host-a")

        start_unit(hosts, "host-a", START="", **alone)
        hosts.wait_for("/readyz", "host-a")
        value = hosts.put_on("host-a")
        for name in "bc":
            joining = {"MEMBERS": f"{name}=http://host-{name}:7001"}
            start_unit(hosts, f"host-{name}", FLAGS="--join http://host-a:7001", **joining)
            hosts.wait_for("/health", f"host-{name}")
            hosts.stop(f"host-{name}", lose_disk=True)
            for flags in "--force-new-cluster", "--force-new-cluster", "":
                restart_survivor(flags)
            hosts.wait_for("/health/strict", "host-a")
            assert hosts.value_on("host-a") == value
        assert_intact(hosts, "host-a", value)
