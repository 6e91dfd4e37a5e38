"""The library's manifests on a real API server with real controllers. No kubelet runs."""

import contextlib
import os
import re
import shutil
import subprocess

from examples.kubernetes.control_plane import MEMBERS, PORTS, ControlPlane
from tests.deploy.hosts import DEPLOY, ROOT, SECRET
from tests.deploy.pods import Pods
from tests.deploy.releases import WITH_LOCKS, LoadWithLocks, Releases
from tests.interop import free_ports, require_kubernetes

PAGE = (ROOT / "docs/library/KUBERNETES.md").read_text()
MANIFESTS = "deploy/machine/kubernetes"


def block(title):
    return re.search(rf"(?s)# {title}\n.*?```sh\n(.*?)```", PAGE)[1]


class Cluster(contextlib.ExitStack):
    def __init__(self, directory, auto_switch=False):
        super().__init__()
        self.directory = directory
        self.release = Releases(directory, auto_switch)
        self._programs = require_kubernetes()
        shutil.copytree(DEPLOY / "kubernetes", directory / MANIFESTS)
        self.edit("statefulset.yaml", "statemachines:Map", WITH_LOCKS)
        self.output = None

    def install(self, *gates):
        """Start the control plane, found the group, and return its release."""
        plane = self.enter_context(ControlPlane(self.directory, self._programs, free_ports(PORTS)))
        store, *others = MEMBERS
        for name in others:  # the example's own tests cover a replicated store
            del plane.client_urls[name], plane._peer_urls[name]
        plane.start_members(store)
        plane.start_apiserver(*gates)
        plane._launch(
            "controllers",
            plane.programs["kube-controller-manager"],
            *("--kubeconfig=kubeconfig", "--secure-port=0", "--leader-elect=false"),
            "--controllers=statefulset,job,garbagecollector,serviceaccount",
            *gates,
        )
        self.pods = self.enter_context(Pods(self.directory, plane.api))
        self.pods.stdout = self.pods.stderr = self.output
        first = self.release(1)
        self.set_image(first)
        assert self.run(re.sub(r"secret=\$.*", f"secret='{SECRET}'", block("Create the group")))
        self.load = self.enter_context(LoadWithLocks(self.pods.endpoints))
        assert self.load.price() == 1
        return first

    def edit(self, name, pattern, replacement):
        path = self.directory / MANIFESTS / name
        text, count = re.subn(pattern, replacement, path.read_text())
        assert count
        path.write_text(text)

    def set_image(self, release):
        self.edit("kustomization.yaml", "newTag: .*", f"newTag: {release.name}")

    def start(self, script):
        """Return a process that runs commands. They can reach only this cluster."""
        variables = {
            "PATH": f"{self._programs}:{os.environ['PATH']}",
            "KUBECONFIG": str(self.directory / "kubeconfig"),
            "HOME": str(self.directory),
        }
        command = ["timeout", "400", "sh", "-ec", script]
        return subprocess.Popen(command, cwd=self.directory, env=variables)

    def run(self, script):
        """Return whether commands succeed."""
        code = self.start(script).wait()
        assert code != 124, f"{script} hangs"
        return code == 0

    def enable_jobs(self):
        self.edit("kustomization.yaml", r"statefulset.yaml\]", "statefulset.yaml, jobs.yaml]")

    def deploy(self, release):
        """Deploy with the Jobs. The script imitates the order of hooks in Helm and Argo CD."""
        self.set_image(release)
        return self.run(f"{MANIFESTS}/deploy.sh")

    def pods_with(self, release):
        return sum(member["image"].endswith(release.name) for member in self.pods.containers())
