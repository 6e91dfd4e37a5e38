"""One member with all machines of the matrix. It prints what each of them returns, as JSON.

``call DIRECTORY ADDRESS`` calls them, and ``restart DIRECTORY ADDRESS`` reads what they have kept.
"""

import importlib
import json
import sys
from pathlib import Path

from consensus import Replica, events
from consensus.hosting.ports.conversion import describe_methods
from consensus.testing.clock import ManualClock
from tests.consensus.machines.forms.matrix import cases
from tests.waiting import wait_until_sync

TIMEOUT_S = 100


def call(proxy, place, module):
    return proxy.put(module.make()) if place == "argument" else proxy.put()


def read(proxy, place, module):
    if place == "event":
        with events(proxy, after=0) as stream:
            return stream.get(TIMEOUT_S).value
    if place == "timer":
        wait_until_sync(proxy.kept, TIMEOUT_S)
    return proxy.kept()


def main(step, directory, address):
    sys.path.insert(0, directory)
    clock = ManualClock()
    clock.advance(0 if step == "call" else 3600)
    replica = Replica(address, directory=Path(directory, "data"), clock=clock, timeout_s=TIMEOUT_S)
    programs = {}
    for name, (_, place) in cases().items():
        module = importlib.import_module(name)
        programs[name] = replica.replicate(module.Machine(), name), place, module
    answers = {}
    with replica:
        for name, (proxy, place, module) in programs.items():
            try:
                answers[name] = repr((call if step == "call" else read)(proxy, place, module))
                describe_methods(module.Machine)
            except Exception as error:
                answers[name] = repr(error)
    print(json.dumps(answers))


if __name__ == "__main__":
    main(*sys.argv[1:])
