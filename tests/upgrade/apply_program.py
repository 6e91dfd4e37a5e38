"""``python -m tests.upgrade.apply_program LOGS OUTCOMES``: apply logged commands.

It runs in the tree of any release. Each line of LOGS is a JSON object: ``machine`` and ``entries``,
each a time in milliseconds and a command in hexadecimal. OUTCOMES gets a line for each machine,
with the result of each command and the hash of the state after it.

With ``--parameters MACHINE...`` it prints the methods and parameters that the release has.
"""

from __future__ import annotations

import inspect
import json
import sys
import tempfile
from importlib import import_module
from pathlib import Path
from typing import Any

import statemachines
from consensus import Entry, MethodMachine, StateMachine

try:
    from kvstore.machine import KVStateMachine  # its module in the first release
except ImportError:
    from kvstore.apply.machine import KVStateMachine

KVSTORE = "kvstore"
SESSIONS = "SessionMachine"


def make(name: str, directory: Path) -> StateMachine:
    """Return a machine by its name; the sessions are those of a map."""
    if name == KVSTORE:
        return KVStateMachine(directory)
    if name == SESSIONS:
        if hasattr(statemachines, SESSIONS):
            return statemachines.SessionMachine(statemachines.Map())
        from statemachines.legacy.sessions import SessionReader

        return SessionReader(statemachines.Map(), SESSIONS, "Map")
    return machine_class(name)()


def machine_class(name: str) -> type[MethodMachine]:
    """Return a class of ``statemachines``, or of ``tests/upgrade/machines`` as "module:Class"."""
    module, _, path = name.rpartition(":")
    found: type[MethodMachine] = getattr(import_module(module or "statemachines"), path)
    return found


def parameters(name: str) -> dict[str, list[str]]:
    """Return the names of the parameters of each command and query of a machine."""
    machine = machine_class(name)()
    return {
        method: list(inspect.signature(function).parameters)
        for method, function in inspect.getmembers(type(machine))
        if machine.kind(method)
    }


def as_json(result: Any) -> Any:
    """Return a result as a JSON value."""
    if hasattr(result, "SerializeToString"):
        return result.SerializeToString(deterministic=True).hex()
    return json.loads(json.dumps(result, default=repr))


def main() -> None:
    """Apply everything."""
    if sys.argv[1] == "--parameters":
        sys.stdout.write(json.dumps({name: parameters(name) for name in sys.argv[2:]}))
        return
    logs, lines = Path(sys.argv[1]), []
    for line in logs.read_text().splitlines():
        log = json.loads(line)
        with tempfile.TemporaryDirectory() as directory:
            machine = make(log["machine"], Path(directory))
            outcomes = []
            for index, (clock_ms, command) in enumerate(log["entries"], 1):
                entry = Entry(1, index, clock_ms, bytes.fromhex(command))
                (result,) = machine.apply_batch([entry])
                outcomes.append([as_json(result), machine.state_hash().hex()])
            machine.close()
        lines.append(json.dumps(outcomes))
    Path(sys.argv[2]).write_text("\n".join(lines))


if __name__ == "__main__":
    main()
