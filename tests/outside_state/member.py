"""A process with one member of several groups. Each line of its input calls a function here."""

import importlib
import json
import sys
from functools import partial

from consensus import Replica
from consensus.runtime.logs import WARNING_LISTENERS

TIMEOUT_S = 180
OF_HOST = ("disk-low", "overloaded", "member-slow")
"""A busy host can cause these problems."""

replicas, callers, warnings = {}, {}, []


def start(group, name, members, directory, machines):
    """``machines`` has the module of each class."""
    replica = Replica(name, members, directory, timeout_s=TIMEOUT_S)
    for machine, module in machines.items():
        kind = getattr(importlib.import_module(module), machine)
        callers[machine] = replica.replicate(kind()), sys.modules[module]
    replica.start()
    replicas[group] = replica


def add(machines):
    for machine in machines:
        caller, module = callers[machine]
        for number in 1, 2, 3:
            caller.add(number)
            getattr(module, machine.replace("Machine", "serve"), lambda: None)()


def read(machines):
    return {machine: callers[machine][0].read() for machine in machines}


def problems(group):
    return [each.text for each in replicas[group].status().problems if each.code not in OF_HOST]


def is_ready(group):
    return replicas[group].health().ready


def call(group, method):
    getattr(replicas[group], method)()


if __name__ == "__main__":
    sys.path += sys.argv[1:]
    WARNING_LISTENERS.append(lambda logger, event, fields: warnings.append(f"{event} {fields}"))
    reply = partial(print, flush=True)
    for line in sys.stdin:
        function, *arguments = json.loads(line)
        try:
            answer = {"result": globals()[function](*arguments)}
        except Exception as error:
            answer = {"error": f"{type(error).__name__}: {error}"}
        reply(json.dumps(answer | {"warnings": [warnings.pop(0) for _ in range(len(warnings))]}))
