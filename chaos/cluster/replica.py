"""The program of a member under ``chaos run --replica``: a ``Replica`` with the tested machine.

Its arguments are "module:Machine", and the arguments of ``Replica`` as a JSON object.
"""

from __future__ import annotations

import json
import logging
import signal
import sys
from pathlib import Path

from consensus import Replica
from consensus.calls.subscriptions import observe
from consensus.hosting.deployment.loading import load_engine_factory, load_machine
from consensus.machines.machine_set import MachineSet


def main(name: str, arguments: str) -> None:
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    options = json.loads(arguments)
    if ":" in options.get("engine", ""):
        options["engine"] = load_engine_factory(options["engine"])
    replica = Replica(**options)
    machine = load_machine(name, Path(replica.directory, "machine"))
    if isinstance(machine, MachineSet):
        for part_name, part in machine.machines.items():
            replica.replicate(part, part_name)
    else:
        replica.replicate(machine)
    with replica:
        for status in observe(replica):
            if status.halted:
                sys.exit(f"the member has halted: {status.halted}")


if __name__ == "__main__":
    main(*sys.argv[1:])
