"""Runs the script of the library's StatefulSet as a process."""

from __future__ import annotations

import re

import yaml

from tests.deploy.hosts import DEPLOY, SECRET

SPEC = yaml.safe_load((DEPLOY / "kubernetes/statefulset.yaml").read_text())["spec"]
(CONTAINER,) = SPEC["template"]["spec"]["containers"]


def pod_host(number):
    return f"machine-{number}.{SPEC['serviceName']}.test.svc"


def start_pod(hosts, number, founding=False, survivor=None, **overrides):
    fields = {"metadata.name": f"machine-{number}", "metadata.namespace": "test"}
    variables = {}
    for entry in CONTAINER["env"]:
        match entry:
            case {"name": name, "value": text}:
                variables[name] = re.sub(r"\$\((\w+)\)", lambda used: variables[used[1]], text)
            case {"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}}:
                variables[name] = fields[path]
            case {"name": name, "valueFrom": {"secretKeyRef": {"key": "secret"}}}:
                variables[name] = SECRET
            case {"name": name, "valueFrom": {"configMapKeyRef": {"key": "found"}}} if founding:
                variables[name] = "yes"
            case {"name": name, "valueFrom": {"configMapKeyRef": {"key": "pod"}}} if survivor:
                variables[name] = survivor
    return hosts.start(pod_host(number), CONTAINER["command"], variables | overrides)
