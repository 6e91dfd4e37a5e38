"""Logs the progress of a member that reads a large state."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from time import monotonic
from typing import Final

from consensus.runtime.logs import get_logger

log = get_logger("consensus.machines.progress")

INTERVAL_S: Final = 3.0


def with_progress(chunks: Iterable[bytes], machine: str) -> Iterator[bytes]:
    """Yield the chunks of a machine's state. A read that ends within one interval logs nothing."""
    began_s = logged_s = monotonic()
    size = 0

    def report(event: str) -> None:
        seconds = round(monotonic() - began_s, 1)
        log.info(event, machine=machine, megabytes=round(size / 1e6, 1), seconds=seconds)

    for chunk in chunks:
        yield chunk
        size += len(chunk)
        if monotonic() - logged_s >= INTERVAL_S:
            logged_s = monotonic()
            report("reading the state")
    if logged_s > began_s:
        report("the state was read")
