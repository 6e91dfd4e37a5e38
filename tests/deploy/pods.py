"""Runs the pods of a real API server as plain processes. An image is a directory of modules."""

from __future__ import annotations

import base64
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import httpx

from tests.deploy.hosts import ForkedHosts

NAMESPACE = "/api/v1/namespaces/default"
RESTART_S = 5


class Pods(ForkedHosts):
    """Starts, probes and stops each pod in a thread, and reports its status."""

    def __init__(self, directory, api):
        super().__init__(directory)
        self.endpoints = [self.address(_host(f"machine-{number}"), 8001) for number in range(3)]
        self._api = api
        self._probes = self.enter_context(httpx.Client(trust_env=False))
        self._lock = threading.Lock()
        self._stopping = threading.Event()
        self._listed = {}
        self._threads = ThreadPoolExecutor(16)
        self._tasks = {}
        self._watcher = self._threads.submit(self._watch)

    def __exit__(self, *error):
        self._stopping.set()
        self._watcher.exception()
        self._threads.shutdown()
        super().__exit__(*error)
        for task in self._watcher, *self._tasks.values():
            task.result()

    def containers(self):
        """Return the containers of the members, in the order of their pods."""
        pods = self._api.get(f"{NAMESPACE}/pods").json()["items"]
        return [pod["spec"]["containers"][0] for pod in pods if "hostname" in pod["spec"]]

    def _watch(self):
        while not self._stopping.wait(0.5):
            pods = self._api.get(f"{NAMESPACE}/pods").json()["items"]
            self._listed = {pod["metadata"]["uid"]: pod for pod in pods}
            for uid in self._listed.keys() - self._tasks.keys():
                self._tasks[uid] = self._threads.submit(self._run, self._listed[uid])

    def _lives(self, pod):
        """Wait a moment, and return whether the pod is still to run."""
        if self._stopping.wait(0.1):
            return False
        listed = self._listed.get(pod["metadata"]["uid"])
        return listed is not None and "deletionTimestamp" not in listed["metadata"]

    def _run(self, pod):
        # Only a pod with a node stays listed until its process has ended. That node does not exist.
        binding = {"metadata": {"name": pod["metadata"]["name"]}, "target": {"name": "none"}}
        self._api.post(f"{_path(pod)}/binding", json=binding)
        process = self._start(pod)
        if pod["spec"]["restartPolicy"] == "Never":
            while process.poll() is None and self._lives(pod):
                pass
            self._report(pod, phase="Succeeded" if process.poll() == 0 else "Failed")
        else:
            while self._probe_until_end(pod, process):
                self._stopping.wait(RESTART_S)
                process = self._start(pod)
        while self._lives(pod):
            pass
        process.terminate()
        process.wait(60)
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}}
        self._api.request("DELETE", _path(pod), json=options)

    def _probe_until_end(self, pod, process):
        """Return whether the process has ended by itself."""
        probe = pod["spec"]["containers"][0]["readinessProbe"]
        url = (
            f"http://{self.address(_host(pod['metadata']['name']), 9001)}{probe['httpGet']['path']}"
        )
        failures = probe["failureThreshold"]
        was_ready = None
        due_s = 0
        while process.poll() is None and self._lives(pod):
            if time.monotonic() < due_s:
                continue
            due_s = time.monotonic() + probe["periodSeconds"]
            try:
                self._probes.get(url, timeout=probe["timeoutSeconds"]).raise_for_status()
                failures = 0
            except httpx.HTTPError:
                failures += 1
            is_ready = failures < probe["failureThreshold"]
            if is_ready != was_ready:
                self._report(pod, is_ready=is_ready)
                was_ready = is_ready
        self._report(pod)
        return self._lives(pod)

    def _report(self, pod, phase="Running", is_ready=False):
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        self._api.patch(
            f"{_path(pod)}/status",
            json={"status": {"phase": phase, "conditions": [condition]}},
            headers={"content-type": "application/merge-patch+json"},
        )

    def _start(self, pod):
        (container,) = pod["spec"]["containers"]
        variables = {"PYTHONPATH": str(self.directory / container["image"].rpartition(":")[2])}

        def expand(text):
            text = re.sub(r"\$\((\w+)\)", lambda used: variables.get(used[1], used[0]), text)
            text = re.sub(
                r"machine-(\d)\.machine-members:8001", lambda pod: self.endpoints[int(pod[1])], text
            )
            return text.replace("/mnt/backups", str(self.directory / "backups"))

        for entry in container["env"]:
            if (value := self._value(pod, entry)) is not None:
                variables[entry["name"]] = expand(value)
        command = [expand(word) for word in container["command"] + container.get("args", [])]
        with self._lock:
            return self.start(_host(pod["metadata"]["name"]), command, variables)

    def _value(self, pod, entry):
        match entry.get("valueFrom"):
            case {"fieldRef": {"fieldPath": path}}:
                return pod["metadata"][path.removeprefix("metadata.")]
            case {"secretKeyRef": {"name": name, "key": key}}:
                value = self._data(f"secrets/{name}").get(key)
                return value and base64.b64decode(value).decode()
            case {"configMapKeyRef": {"name": name, "key": key}}:
                return self._data(f"configmaps/{name}").get(key)
        return entry["value"]

    def _data(self, path):
        return self._api.get(f"{NAMESPACE}/{path}").json().get("data", {})


def _host(name):
    return f"{name}.machine-members.default.svc"


def _path(pod):
    return f"{NAMESPACE}/pods/{pod['metadata']['name']}"
