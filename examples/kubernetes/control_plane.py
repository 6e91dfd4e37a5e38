"""The processes of a control plane on 127.0.0.1. All connections use mutual TLS.

There is no kubelet: pods are created and can be scheduled, but no container runs.
"""

from __future__ import annotations

import contextlib
import json
import shutil
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Self

import httpx

from consensus.launcher.ports import free_ports
from examples.kubernetes.certificates import create_certificates

KVSTORE = (sys.executable, "-m", "kvstore.cli.server")
MEMBERS = ("store0", "store1", "store2")
CONTROLLERS = ("kube-scheduler", "kube-controller-manager")
PORTS = 2 * len(MEMBERS) + 1


class ControlPlaneError(Exception):
    """A program is missing, has exited, or did not become ready."""


class ControlPlane:
    """Runs the processes with their files in ``directory``, and stops them when the block ends."""

    def __init__(self, directory: Path, bin_dir: Path | None, ports: Sequence[int] = ()) -> None:
        names = ("kube-apiserver", *CONTROLLERS, "kubectl")
        self.programs = {name: _find(name, bin_dir) for name in names}
        self.directory = directory
        urls = [f"https://127.0.0.1:{port}" for port in ports or free_ports(PORTS)]
        self.client_urls = {name: urls.pop() for name in MEMBERS}
        self._peer_urls = {name: urls.pop() for name in MEMBERS}
        self._url = urls.pop()
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        try:
            create_certificates(directory)
        except (OSError, subprocess.CalledProcessError) as error:
            raise ControlPlaneError(f"the certificates need OpenSSL 3: {error}") from None
        self._write_kubeconfig()
        self.api = self._client("ca", "admin", self._url)
        self.store = self._client("store-ca", "store-client")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill(*self._processes)
        self.api.close()
        self.store.close()

    def environment(self) -> dict[str, str]:
        """Return the variables for kubectl, kvctl and etcdctl."""
        return {
            "KUBECONFIG": f"{self.directory}/kubeconfig",
            "ETCDCTL_ENDPOINTS": ",".join(self.client_urls.values()),
            "ETCDCTL_CACERT": f"{self.directory}/store-ca.crt",
            "ETCDCTL_CERT": f"{self.directory}/store-client.crt",
            "ETCDCTL_KEY": f"{self.directory}/store-client.key",
        }

    def start(self) -> None:
        """Start all processes, and wait until they work."""
        self.start_members(*MEMBERS)
        self.start_apiserver()
        self.start_controllers()

    def member_flags(self, name: str) -> list[str]:
        """Return the flags of a member of the store; etcd takes the same ones."""
        cluster = ",".join(f"{member}={url}" for member, url in self._peer_urls.items())
        return [
            *("--name", name),
            *("--data-dir", str(self.directory / name)),
            *("--listen-client-urls", self.client_urls[name]),
            *("--advertise-client-urls", self.client_urls[name]),
            *("--listen-peer-urls", self._peer_urls[name]),
            *("--initial-advertise-peer-urls", self._peer_urls[name]),
            *("--initial-cluster", cluster),
            *("--cert-file=store.crt", "--key-file=store.key"),
            *("--client-cert-auth", "--trusted-ca-file=store-ca.crt"),
            *("--peer-cert-file=store.crt", "--peer-key-file=store.key"),
            *("--peer-client-cert-auth", "--peer-trusted-ca-file=store-ca.crt"),
            "--watch-progress-notify-interval=5s",
        ]

    def start_members(self, *names: str, program: Sequence[str] = KVSTORE) -> None:
        """Start members of the store, and wait until they are healthy."""
        for name in names:
            self._launch(name, *program, *self.member_flags(name))
        for name in names:
            self._wait_for_url(self.store, f"{self.client_urls[name]}/health")

    def start_apiserver(self, *flags: str) -> None:
        """Start kube-apiserver, and wait until it is ready."""
        self._launch(
            "kube-apiserver",
            self.programs["kube-apiserver"],
            f"--etcd-servers={','.join(self.client_urls.values())}",
            "--etcd-cafile=store-ca.crt",
            "--etcd-certfile=store-client.crt",
            "--etcd-keyfile=store-client.key",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",  # endpoints cannot have a loopback address
            f"--secure-port={self.api.base_url.port}",
            "--tls-cert-file=apiserver.crt",
            "--tls-private-key-file=apiserver.key",
            "--client-ca-file=ca.crt",
            "--authorization-mode=RBAC",
            "--service-cluster-ip-range=10.96.0.0/16",
            f"--service-account-issuer={self._url}",
            "--service-account-key-file=service-accounts.crt",
            "--service-account-signing-key-file=service-accounts.key",
            *flags,
        )
        self._wait_for_url(self.api, "/readyz")
        self._wait_for_url(self.api, "/api/v1/namespaces/default")

    def start_controllers(self, *flags: str) -> None:
        """Start the scheduler and the controller manager, and wait until they are elected."""
        for name in CONTROLLERS:
            own = ["--kubeconfig=kubeconfig", "--secure-port=0"]
            if name == "kube-controller-manager":
                own += [
                    f"--flex-volume-plugin-dir={self.directory}/plugins",
                    "--controllers=*,-node-lifecycle-controller",  # nodes send no heartbeats
                ]
            self._launch(name, self.programs[name], *own, *flags)
        for name in CONTROLLERS:
            lease = f"/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/{name}"
            self._wait_for_url(self.api, lease)
        self._wait_for_url(self.api, "/api/v1/namespaces/default/serviceaccounts/default")

    def kill(self, *names: str) -> None:
        """Kill processes with SIGKILL."""
        for name in names:
            process = self._processes.pop(name)
            process.kill()
            process.wait()

    def wait_for(self, condition: Callable[[], object], what: str, timeout_s: float = 180) -> None:
        """Wait until a condition is true. Fail immediately if a process exits."""
        deadline = time.monotonic() + timeout_s
        while time.monotonic() < deadline:
            for name, process in self._processes.items():
                if process.poll() is not None:
                    log = (self.directory / f"{name}.log").read_text(errors="replace")
                    raise ControlPlaneError(f"{name} has ended:\n{log[-2000:]}")
            with contextlib.suppress(httpx.HTTPError):
                if condition():
                    return
            time.sleep(0.3)
        raise ControlPlaneError(f"waited {timeout_s:.0f} s for {what}")

    def _wait_for_url(self, client: httpx.Client, url: str) -> None:
        self.wait_for(lambda: client.get(url).is_success, url)

    def _launch(self, name: str, *command: str) -> None:
        with (self.directory / f"{name}.log").open("ab") as log:
            self._processes[name] = subprocess.Popen(
                command, cwd=self.directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def _client(self, authority: str, name: str, base_url: str = "") -> httpx.Client:
        context = ssl.create_default_context(cafile=self.directory / f"{authority}.crt")
        context.load_cert_chain(self.directory / f"{name}.crt", self.directory / f"{name}.key")
        return httpx.Client(base_url=base_url, verify=context, timeout=60, trust_env=False)

    def _write_kubeconfig(self) -> None:
        cluster = {"server": self._url, "certificate-authority": "ca.crt"}
        user = {"client-certificate": "admin.crt", "client-key": "admin.key"}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "kvstore", "cluster": cluster}],
            "users": [{"name": "admin", "user": user}],
            "contexts": [{"name": "kvstore", "context": {"cluster": "kvstore", "user": "admin"}}],
            "current-context": "kvstore",
        }
        (self.directory / "kubeconfig").write_text(json.dumps(config, indent=2))


def _find(name: str, bin_dir: Path | None) -> str:
    path = shutil.which(name, path=bin_dir) or shutil.which(name)
    if path is None:
        raise ControlPlaneError(
            f"{name} was not found: give --bin-dir (see docs/kvstore/KUBERNETES.md)"
        )
    return path
