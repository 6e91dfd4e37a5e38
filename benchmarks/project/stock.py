"""The process of one member on unmodified PySyncObj, for comparison.

It answers the same requests as ``member.py``, and counts with the least that the library
allows: one replicated method, called with a callback. It ticks in the library's own thread.

The library is used in the two ways that suit it: ``stock`` sends what has gathered with the next
heartbeat, its default and the best for many commands at once; ``stock-eager`` sends each command
at once, the best for a lone one. Nothing of either is synced to disk.
"""

from __future__ import annotations

import json
import sys
import threading
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import attrs
import click
from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, SyncObjConsumer, replicated

from benchmarks.common.figures import LoadResult
from consensus.runtime.net.addresses import split_members

STOCK: Final = {"stock": True, "stock-eager": False}
"""Whether each variant batches commands until the next heartbeat."""
MEMBERS: Final = 3


class Counter(SyncObjConsumer):  # type: ignore[misc]
    """A minimal replicated object that counts commands."""

    def __init__(self) -> None:
        super().__init__()
        self.count = 0

    @replicated  # type: ignore[untyped-decorator]
    def apply(self, command: bytes) -> int:
        """Count one more."""
        self.count += 1
        return self.count


class Load:
    """Keeps a number of commands in flight; each callback sends the next one.

    Args:
        counter: the replicated object.
        command: the payload.
        seconds: how long new ones are sent.
    """

    def __init__(self, counter: Counter, command: bytes, seconds: float) -> None:
        self._counter = counter
        self._command = command
        self._deadline = time.perf_counter() + seconds
        self._under_way = 0
        self._ended = threading.Event()
        self.times: list[float] = []
        self.errors: list[str] = []

    def run(self, window: int) -> None:
        """Keep ``window`` commands under way; return when all are answered."""
        self._under_way = window
        for _ in range(window):
            self._send()
        self._ended.wait()

    def _send(self) -> None:
        sent = time.perf_counter()

        def done(_: object, failure: int) -> None:
            now = time.perf_counter()
            if failure == FAIL_REASON.SUCCESS:
                self.times.append(now - sent)
            else:
                self.errors.append(f"FAIL_REASON {failure}")
            if now < self._deadline:
                self._send()
                return
            self._under_way -= 1
            if not self._under_way:
                self._ended.set()

        self._counter.apply(self._command, callback=done)


def load(counter: Counter, request: Mapping[str, Any]) -> dict[str, Any]:
    """Send commands as asked and return a ``LoadResult`` as a dictionary."""
    cpu, start = time.process_time(), time.perf_counter()
    work = Load(counter, b"v" * int(request["bytes"]), float(request["seconds"]))
    work.run(int(request["window"]))
    result = LoadResult.of(
        work.times,
        seconds=time.perf_counter() - start,
        client_cpu_s=time.process_time() - cpu,
        errors=len(work.errors),
        first_error=work.errors[0] if work.errors else "",
    )
    return attrs.asdict(result)


@click.command()
@click.argument("way", type=click.Choice(list(STOCK)))
@click.argument("name")
@click.argument("members")
@click.argument("directory", type=click.Path(path_type=Path))
def main(way: str, name: str, members: str, directory: Path) -> None:
    """Run member NAME of MEMBERS ("a=host:port,b=host:port") in DIRECTORY."""
    directory.mkdir(parents=True, exist_ok=True)
    addresses = dict(split_members(members, "MEMBERS"))
    own = addresses.pop(name)
    counter = Counter()
    settings = SyncObjConf(
        journalFile=str(directory / "journal"),
        fullDumpFile=str(directory / "dump"),
        appendEntriesUseBatch=STOCK[way],
        connectionRetryTime=0.2,  # the first leader needs its followers to be there
    )
    group = SyncObj(own, list(addresses.values()), settings, consumers=[counter])
    try:
        for line in sys.stdin:
            request = json.loads(line)
            if request["ask"] == "status":
                answer = {"leads": group._isLeader(), "ready": group.isReady()}
            else:
                answer = load(counter, request)
            print(json.dumps(answer), flush=True)
    finally:
        group.destroy()


if __name__ == "__main__":
    main()
