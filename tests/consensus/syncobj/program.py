"""A program for both libraries. As a command, it writes the files of a PySyncObj cluster."""

from __future__ import annotations

import collections
import datetime
import importlib
import json
import pickle
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tests.waiting import wait_until_sync

VALUES = [collections.OrderedDict(a=b"\xff"), datetime.date(2024, 2, 29), {1, 2}]


def start(package: str, directory: Path, addresses: list[str], number: int, custom: bool) -> Any:
    """Start a member that must be ticked."""
    library = importlib.import_module(package)

    class Program(library.SyncObj):
        def __init__(self) -> None:
            self.table = importlib.import_module(f"{package}.batteries").ReplDict()
            conf = library.SyncObjConf(
                journalFile=str(directory / f"journal{number}"),
                fullDumpFile=str(directory / f"dump{number}"),
                bindAddress=addresses[number],
                autoTick=False,
                useFork=False,
                connectionRetryTime=0.1,
                serializer=self.save if custom else None,
                deserializer=self.load if custom else None,
            )
            super().__init__(addresses[number], addresses, conf, [self.table])
            self.calls: list[Any] = []

        @library.replicated
        def record(self, value: Any = None) -> None:
            self.calls.append((self.raftLastApplied, value))

        @library.replicated(ver=1)
        def record(self, value: Any = None) -> None:  # noqa: F811
            self.calls.append((self.raftLastApplied, value, "version 1"))

        def save(self, path: str, data: Any) -> None:
            Path(path).write_bytes(pickle.dumps((self.calls, self.table.rawData(), data)))

        def load(self, path: str) -> Any:
            self.calls, table, data = pickle.loads(Path(path).read_bytes())
            self.table.reset(table, _doApply=True)
            return data

        def state(self) -> str:
            return json.dumps(
                (self.calls, self.table.rawData(), self.getCodeVersion()), default=repr
            )

    return Program()


def tick_until(members: list[Any], condition: Callable[[], Any]) -> None:
    wait_until_sync(lambda: any(member.doTick() for member in members) or condition(), 60)


def write_files(package: str, directory: Path, addresses: list[str], custom: bool) -> str:
    """Leave a dump and a journal after it, and the first member outdated. Return the state."""
    members = [start(package, directory, addresses, number, custom) for number in range(3)]
    last = members[-1]

    def call(method: Any, *args: Any, **kwargs: Any) -> None:
        reasons: list[int] = []
        while reasons != [0]:
            reasons.clear()
            method(*args, **kwargs, callback=lambda _, reason: reasons.append(reason))
            tick_until(members, lambda: reasons)

    call(last.record, VALUES)
    call(last.table.set, "before", 1)
    members.pop(0).destroy()
    call(last.record, "without the first member")
    for member in members:
        member.forceLogCompaction()
    tick_until(members, lambda: all(member.getStatus()["log_len"] <= 4 for member in members))
    call(last.record)
    call(last.table.set, "after", 2)
    call(last.setCodeVersion, 1)
    call(last.record, value=VALUES)
    for member in members:
        member.destroy()
    return last.state()


if __name__ == "__main__":
    print(write_files("pysyncobj", Path(sys.argv[1]), sys.argv[3:], sys.argv[2] == "True"), end="")
