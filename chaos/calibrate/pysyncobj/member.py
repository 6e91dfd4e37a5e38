"""One member: a replicated set on unmodified PySyncObj, with a server for JSON lines over TCP.

Requests and responses:

- ``{"op": "add", "item": "a"}``: ``{"reason": 0}``, the library's FAIL_REASON (0 is success);
- ``{"op": "read"}``: ``{"items": [...]}``, the local state;
- ``{"op": "status"}``: role, term and readiness.

``--crash-point`` kills the process at a step of the library's journal, as a crash there would:

- ``inside-compaction``: the journal was emptied, and the entries to keep are being written again;
- ``after-truncation``: acknowledged entries were removed from the end, and not yet appended again.

With ``SYNCOBJ_LIBRARY=native`` in the environment, the same program uses ``consensus.syncobj``.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
from pathlib import Path
from typing import Any, Final

import click
import pysyncobj
import pysyncobj.journal

import consensus.syncobj
from consensus.runtime import failpoints
from consensus.runtime.net.addresses import split_address

IS_NATIVE: Final = os.environ.get("SYNCOBJ_LIBRARY") == "native"
library: Any = consensus.syncobj if IS_NATIVE else pysyncobj

NATIVE_CRASH_POINTS: Final = {
    "inside-compaction": "snapshot.after_rename=crash",
    "after-truncation": "send.after=crash@50",
}
"""The nearest steps of the native engine, which never rewrites acknowledged entries: between a
snapshot and the compaction of the log, and after a follower's acknowledgement."""

WRITTEN_BEFORE_CRASH: Final = 3
"""Entries that are written again before ``inside-compaction`` kills the process."""
KEPT_MIN: Final = 300
"""Least number of entries to keep for ``inside-compaction``: more than can be in flight."""
TRUNCATED_MIN: Final = 5
"""Least number of truncated entries for ``after-truncation``."""
LINE_BYTES_MAX: Final = 16 * 1024 * 1024


class Items(library.SyncObjConsumer):  # type: ignore[misc]
    """The replicated state: strings in the order in which they were added."""

    def __init__(self, state_bytes: int) -> None:
        super().__init__()
        self.items: list[str] = []
        self.padding = os.urandom(state_bytes)  # makes snapshots as large as a real application's

    @library.replicated  # type: ignore[untyped-decorator]
    def add(self, item: str) -> int:
        """Add an item; ``poison`` raises, as a defect in an application would."""
        if item == "poison":
            raise ValueError("poison")
        self.items.append(item)
        return len(self.items)


def _kill_self() -> None:
    os.kill(os.getpid(), signal.SIGKILL)


def set_crash_point(crash_point: str) -> None:
    """Patch the library's journal to kill the process at a crash point; "" for none."""
    journal = pysyncobj.journal.FileJournal
    if IS_NATIVE:
        os.environ[failpoints.VARIABLE] = NATIVE_CRASH_POINTS.get(crash_point, "")
    elif crash_point == "inside-compaction":
        delete_to, add = journal.deleteEntriesTo, journal.add
        left: list[int] = []

        def add_and_count(self: Any, *entry: Any) -> None:
            if left:
                left[0] -= 1
                if not left[0]:
                    _kill_self()
            add(self, *entry)

        def compact(self: Any, entry: int) -> None:
            if len(self) - entry > KEPT_MIN:
                left.append(WRITTEN_BEFORE_CRASH)
            delete_to(self, entry)

        journal.add, journal.deleteEntriesTo = add_and_count, compact
    elif crash_point == "after-truncation":
        delete_from = journal.deleteEntriesFrom

        def truncate(self: Any, entry: int) -> None:
            removed = len(self) - entry
            delete_from(self, entry)
            if removed >= TRUNCATED_MIN:
                _kill_self()

        journal.deleteEntriesFrom = truncate


async def _add(items: Items, item: str) -> dict[str, Any]:
    loop = asyncio.get_running_loop()
    done: asyncio.Future[int] = loop.create_future()

    def callback(_: object, reason: int) -> None:
        loop.call_soon_threadsafe(done.set_result, reason)

    items.add(item, callback=callback)
    return {"reason": await done}


def _status(replica: pysyncobj.SyncObj) -> dict[str, Any]:
    status = replica.getStatus()
    leader = status["leader"]
    return {
        "ready": replica.isReady(),
        "leader": str(leader) if leader is not None else "",
        "self": str(status["self"]),
        "term": status["raft_term"],
        "applied": status["last_applied"],
    }


@click.command()
@click.option("--me", required=True)
@click.option("--peers", default="")
@click.option("--client", required=True)
@click.option("--data", type=click.Path(path_type=Path), required=True)
@click.option("--dump/--no-dump", default=True)
@click.option("--batch/--no-batch", default=True)
@click.option("--compact-entries", type=int, default=5000)
@click.option("--state-bytes", type=int, default=0)
@click.option("--crash-point", default="")
def main(
    me: str,
    peers: str,
    client: str,
    data: Path,
    dump: bool,
    batch: bool,
    compact_entries: int,
    state_bytes: int,
    crash_point: str,
) -> None:
    """Run one member until it is killed."""
    data.mkdir(parents=True, exist_ok=True)
    settings = library.SyncObjConf(
        journalFile=str(data / "journal"),
        fullDumpFile=str(data / "dump") if dump else None,
        logCompactionMinEntries=compact_entries,
        appendEntriesUseBatch=batch,
        connectionRetryTime=0.2,
        bindAddress=me,
    )
    items = Items(state_bytes)
    if not (IS_NATIVE and any(data.iterdir())):  # the restarted member must not crash again
        set_crash_point(crash_point)
    others = [peer for peer in peers.split(",") if peer]
    replica = library.SyncObj(me, others, settings, consumers=[items])

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        async for line in reader:
            request = json.loads(line)
            match request["op"]:
                case "add":
                    response = await _add(items, request["item"])
                case "read":
                    response = {"items": list(items.items)}
                case _:
                    response = _status(replica)
            writer.write(json.dumps(response).encode() + b"\n")
        writer.close()

    async def run() -> None:
        host, port = split_address(client)
        server = await asyncio.start_server(serve, host, port, limit=LINE_BYTES_MAX)
        await server.serve_forever()

    asyncio.run(run())


if __name__ == "__main__":
    main()
