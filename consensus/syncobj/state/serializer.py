"""Runs the ``serializer`` and ``deserializer`` of a program, which work with files."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from consensus.errors import SnapshotFailed
from consensus.statemachine import BytesSnapshot, StateSnapshot
from consensus.syncobj.config import SERIALIZER_STATE, SyncObjConf
from consensus.syncobj.errors import SyncObjException

POLL_S: Final = 0.001


class CustomSnapshot(StateSnapshot):
    """The file that the serializer writes. As in PySyncObj, it then becomes ``fullDumpFile``."""

    def __init__(self, conf: SyncObjConf, header: bytes, index: int) -> None:
        assert conf.serializer is not None and conf.fullDumpFile is not None
        self._check = conf.serializeChecker
        self._header = header
        self._path = Path(conf.fullDumpFile)
        self._data: bytes | None = None
        self._running = True
        temporary = f"{self._path}.tmp"
        # PySyncObj passes its last two log entries and the members.
        conf.serializer(temporary, ((b"", index, 0), (b"", index - 1, 0), set()))
        os.replace(temporary, self._path)
        self.poll()

    def poll(self) -> bool:
        """Read the file if the serializer has finished; return whether it still runs."""
        if self._running:
            state = SERIALIZER_STATE.SUCCESS if self._check is None else self._check()
            self._running = state == SERIALIZER_STATE.SERIALIZING
            if state == SERIALIZER_STATE.SUCCESS:
                self._data = self._header + self._path.read_bytes()
        return self._running

    def chunks(self) -> Iterator[bytes]:
        """Yield empty chunks until the serializer has finished, then its file."""
        while self.poll():
            time.sleep(POLL_S)
            yield b""
        if self._data is None:
            raise SnapshotFailed("serializeChecker did not report SUCCESS")
        yield from BytesSnapshot(self._data).chunks()

    def release(self) -> None:
        self._data = None


def deserialize(conf: SyncObjConf, data: memoryview) -> Any:
    """Write ``fullDumpFile``, and return what the deserializer returns for it."""
    if conf.deserializer is None or conf.fullDumpFile is None:
        raise SyncObjException("the snapshot was written by a serializer: set deserializer")
    path = os.fspath(conf.fullDumpFile)
    Path(f"{path}.tmp").write_bytes(data)
    os.replace(f"{path}.tmp", path)
    return conf.deserializer(path)
