"""The release in which each public name was added; ``python -m tests.upgrade.added`` updates it.

``added.json`` omits the names of the first release, and each member that is as old as its class.
"""

from __future__ import annotations

import json
from pathlib import Path

FILE = Path(__file__).with_name("added.json")
FIRST = "0.1"
RELEASES = {name: key for key, names in json.loads(FILE.read_text()).items() for name in names}
"""By names such as "consensus:Table" and "consensus:Table.range"."""


def release_of(name: str) -> str:
    """Return the release of any public name."""
    module, _, path = name.partition(":")
    owner = f"{module}:{path.partition('.')[0]}"
    return RELEASES.get(name) or RELEASES.get(owner, FIRST)
