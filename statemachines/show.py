"""Shows the rows in a backup as JSON. It is an entry point of ``raftyard.states``."""

from __future__ import annotations

import io
import json
import re
from collections.abc import Iterable
from typing import Final

from consensus.backup.show import plain_json, state_json

FIRST_LINE: Final = re.compile(rb'\["[^"]+",[12],\d+,')


def rows_json(start: bytes, chunks: Iterable[bytes]) -> Iterable[str] | None:
    """Return ``head`` and ``rows`` of a ``RowsSnapshot``, and None for another state.

    What follows the rows is shown as ``state``: the attributes of a subclass, or the machine
    inside a ``SessionMachine``.
    """
    if not FIRST_LINE.match(start):
        return None
    data = b"".join(chunks)
    lines = io.BytesIO(data)
    try:
        _, _, count, head = json.loads(lines.readline())
        rows = [json.dumps(json.loads(lines.readline())) for _ in range(count)]
    except ValueError:  # another state that begins in the same way
        return plain_json(data)
    parts = [f'{{"head": {json.dumps(head)}, "rows": [\n ', ",\n ".join(rows), "\n]"]
    if rest := lines.read():
        parts += [', "state": ', *state_json(iter([rest]))]
    return [*parts, "}"]
