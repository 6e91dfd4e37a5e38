"""The framework's sections of a snapshot, and the machines' states without them."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

from consensus.machines.state.frames import read_sections
from consensus.statemachine import StateSnapshot, Steps

CALLS: Final = "$calls"
EVENTS: Final = "$events"
VERSIONS: Final = "$versions"
LINE_ITEMS: Final = 200


class LinesSnapshot(StateSnapshot):
    """One line of JSON for each of the values that ``values`` returns, equally at every call."""

    def __init__(self, values: Callable[[], Iterable[Any]]) -> None:
        self._values = values

    def chunks(self) -> Iterator[bytes]:
        for value in self._values():
            yield json.dumps(value, separators=(",", ":")).encode() + b"\n"


def read_lines(chunks: Iterable[bytes], load: Callable[..., None]) -> Steps[None]:
    """Call ``load`` with the items of each line of a ``LinesSnapshot``."""
    buffer = bytearray()
    for chunk in chunks:
        buffer += chunk
        if b"\n" in chunk:
            *lines, buffer = buffer.split(b"\n")
            for line in lines:
                load(*json.loads(line))
        yield None


def machine_states(chunks: Iterable[bytes]) -> Iterator[tuple[str, Iterator[bytes]]]:
    """Split a group's snapshot, yielding the name and snapshot of each state machine.

    If the group has only one state machine, its name may be "".
    """
    for section in read_sections(chunks):
        if section.is_machine:
            yield section.name, section.chunks
