"""Starts members with the settings of the deployment files, as processes on loopback."""

from __future__ import annotations

import contextlib
import os
import re
import socket
import ssl
import subprocess
import sys
from pathlib import Path

import httpx
import pytest
import yaml

from tests.certificates import Authority
from tests.interop import free_ports, require_program
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
IMAGE = dict(re.findall(r"(?m)^ENV (ETCD_\w+)=(.+)", (DEPLOY / "Containerfile").read_text()))
UNIT = (DEPLOY / "kvstore.service").read_text()
TIMEOUT_S = 60


@contextlib.contextmanager
def running(hosts, directory, tls=False):
    """Run a member for each host's variables; yield a function that maps URLs and paths."""
    scheme = "https" if tls else "http"
    addresses = [(host, port) for host in hosts for port in ("2379", "2380", "2381")]
    ports = dict(zip(addresses, free_ports(len(addresses)), strict=True))

    def localize(host, text):
        text = re.sub(r"0\.0\.0\.0|127\.0\.0\.1", host, text)
        text = re.sub(r"//([\w.-]+):(\d+)", lambda url: f"//127.0.0.1:{ports[url.groups()]}", text)
        text = text.replace("/etc/kvstore", str(directory))
        return text.replace("/var/lib/kvstore", str(directory / host))

    def is_healthy(host):
        with contextlib.suppress(httpx.TransportError):
            url = localize(host, f"{scheme}://{host}:2379/health")
            return httpx.get(url, verify=tls).is_success
        return False

    with contextlib.ExitStack() as stack:
        for host, variables in hosts.items():
            (directory / host).mkdir()
            environment = os.environ | {k: localize(host, v) for k, v in variables.items()}
            command = [sys.executable, "-m", "kvstore.cli.server"]
            stack.callback(stack.enter_context(subprocess.Popen(command, env=environment)).kill)
        wait_until_sync(lambda: all(map(is_healthy, hosts)), TIMEOUT_S)
        url = localize(host, f"{scheme}://{host}:2379/v3/cluster/member/list")
        members = httpx.post(
            url, json={"linearizable": True}, timeout=TIMEOUT_S, verify=tls
        ).json()["members"]
        expected = {localize(host, f"{scheme}://{host}:2379") for host in hosts}
        assert {member["clientURLs"][0] for member in members} == expected
        yield localize


def issue_certificates(directory):
    """Write the files of /etc/kvstore; return contexts without and with a client certificate."""
    clients, peers = Authority(directory, "ca"), Authority(directory, "peer-ca")
    clients.sign("server")
    peers.sign("peer")
    anonymous, tls = (ssl.create_default_context(cafile=clients.file) for _ in range(2))
    tls.load_cert_chain(*clients.sign("client"))
    for context in (anonymous, tls):
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # they have no key identifiers
    return anonymous, tls


def manifests():
    directory = DEPLOY / "kubernetes"
    for name in yaml.safe_load((directory / "kustomization.yaml").read_text())["resources"]:
        yield from yaml.safe_load_all((directory / name).read_text())


def pod_variables(container, name):
    fields = {"metadata.name": name, "metadata.namespace": "test"}
    variables = {}
    for entry in container["env"]:
        text = entry.get("value") or fields[entry["valueFrom"]["fieldRef"]["fieldPath"]]
        variables[entry["name"]] = re.sub(r"\$\((\w+)\)", lambda used: variables[used[1]], text)
    return IMAGE | variables


def test_compose_members_pass_their_health_check(tmp_path):
    services = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"]
    hosts = {name: IMAGE | service["environment"] for name, service in services.items()}
    with running(hosts, tmp_path) as localize:
        check = [sys.executable, "-c", localize("kv1", services["kv1"]["healthcheck"]["test"][-1])]
        proxied = {"http_proxy": f"http://127.0.0.1:{free_ports(1)[0]}"}  # nothing listens there
        wait_until_sync(lambda: subprocess.call(check, env=proxied) == 0, TIMEOUT_S)
    assert subprocess.call(check, env=proxied) == 1


def test_pods_pass_their_probes_and_need_certificates(tmp_path):
    (spec,) = (each["spec"] for each in manifests() if each["kind"] == "StatefulSet")
    (container,) = spec["template"]["spec"]["containers"]
    pods = [f"kvstore-{number}" for number in range(spec["replicas"])]
    hosts = {f"{pod}.{spec['serviceName']}.test.svc": pod_variables(container, pod) for pod in pods}
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    probes = [value["httpGet"] for name, value in container.items() if name.endswith("Probe")]
    anonymous, tls = issue_certificates(tmp_path)
    with (
        running(hosts, tmp_path, tls) as localize,
        httpx.Client(timeout=TIMEOUT_S, verify=False) as client,
    ):
        urls = [
            localize(host, f"http://{host}:{ports[probe['port']]}{probe['path']}")
            for host in hosts
            for probe in probes
        ]
        assert len(urls) == 9
        wait_until_sync(lambda: all(client.get(url).is_success for url in urls), TIMEOUT_S)
        host = next(iter(hosts))
        with pytest.raises((httpx.TransportError, ssl.SSLError)):
            httpx.get(localize(host, f"https://{host}:2379/health"), verify=anonymous)


def test_manifests_match_the_schemas_of_kubernetes():
    files = [path for path in (DEPLOY / "kubernetes").iterdir() if path.stem != "kustomization"]
    validate = Path(sys.executable).with_name("kubernetes-validate")
    output = subprocess.check_output([validate, "--strict", *files], text=True)
    assert output.count("passed for resource") == len(list(manifests()))


def test_systemd_accepts_the_unit(tmp_path):
    unit = tmp_path / "kvstore.service"
    unit.write_text(UNIT.replace("/opt/raftyard", sys.prefix))
    command = [require_program("systemd-analyze"), "verify", "--man=no", unit]
    assert unit.name not in subprocess.check_output(command, stderr=subprocess.STDOUT, text=True)


def test_service_reports_readiness_and_triggers_the_watchdog(tmp_path):
    text = (DEPLOY / "kvstore.env").read_text()
    settings = dict(re.findall(r"(ETCD_\w+)=(.+)", UNIT + text))
    anonymous, tls = issue_certificates(tmp_path)
    own = ("ETCD_NAME", "ETCD_ADVERTISE_CLIENT_URLS", "ETCD_INITIAL_ADVERTISE_PEER_URLS")
    hosts = {
        host: settings | {name: settings[name].replace("kv1", host) for name in own}
        for host in ("kv1", "kv2", "kv3")
    }
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(f"\0kvstore-test-{os.getpid()}")
        manager.settimeout(TIMEOUT_S)
        hosts["kv1"]["NOTIFY_SOCKET"] = f"@kvstore-test-{os.getpid()}"
        hosts["kv1"]["WATCHDOG_USEC"] = re.search(r"WatchdogSec=(\d+)", UNIT)[1] + "000000"
        with running(hosts, tmp_path, tls) as localize:
            with pytest.raises((httpx.TransportError, ssl.SSLError)):
                httpx.get(localize("kv1", "https://kv1:2379/health"), verify=anonymous)
            missing = {b"READY=1", b"WATCHDOG=1"}
            while missing:
                missing -= set(manager.recv(1000).splitlines())
