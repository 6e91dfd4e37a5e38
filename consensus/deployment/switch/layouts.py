"""The *layout* of a program: the names of the attributes and fields that it stores.

A program that loads a state of another layout drops values, or adds its own initial values.
"""

from __future__ import annotations

import hashlib
import json
from typing import Final

from consensus.services.descriptions.programs import Program

DIGITS: Final = 16


def layout_digest(program: Program) -> str:
    """Return the hash of a program's layout. The log has such hashes, so it must not change."""
    machines = []
    for machine in program.values():
        fields = {name: shape.get("fields", []) for name, shape in machine["classes"].items()}
        layout = [machine.get("attributes", []), fields]
        machines.append(json.dumps(layout, sort_keys=True))
    # Members may call a machine by different names.
    text = "\n".join(sorted(machines))
    return hashlib.sha256(text.encode()).hexdigest()[:DIGITS]
