"""Snapshots of the replicated objects: a pickled ``ObjectsHeader``, followed by the state."""

from __future__ import annotations

import contextlib
import io
import os
import pickle
import select
import signal
import tempfile
import time
from collections.abc import Callable, Iterator
from typing import Any, Final, Literal

import attrs

from consensus.errors import SnapshotFailed
from consensus.statemachine import SNAPSHOT_CHUNK_BYTES_MAX, StateSnapshot
from consensus.syncobj.state.commands import PICKLE_PROTOCOL

FORMAT: Final = 1
POLL_MS: Final = 1
"""How long one chunk waits for the child process."""
CHILD_TIMEOUT_S: Final = 600.0
"""A child can wait for ever for a lock that another thread held at the time of the fork."""
REPORT_BYTES_MAX: Final = 512
_WRITTEN: Final = b"ok"


@attrs.frozen(kw_only=True)
class ObjectsHeader:
    """What a snapshot has besides the state.

    Args:
        kind: the state is a pickle, the file of the program's serializer, or a dump of PySyncObj.
        calls_applied: ``SyncObj.raftLastApplied``.
        last_batches: the number of the last applied batch of each origin.
        journal: the entries of PySyncObj's journal (command, index, term), in converted data.
    """

    kind: Literal["pickle", "custom", "converted"]
    calls_applied: int = 1
    code_version: int = 0
    last_batches: dict[int, int] = attrs.field(factory=dict)
    journal: list[tuple[bytes, int, int]] = attrs.field(factory=list)

    def encode(self) -> bytes:
        return pickle.dumps((FORMAT, attrs.asdict(self, recurse=False)), PICKLE_PROTOCOL)


def split_snapshot(data: bytes) -> tuple[ObjectsHeader, memoryview]:
    """Return the header and the state; raise ``ValueError`` for another format."""
    stream = io.BytesIO(data)
    found, fields = pickle.load(stream)
    if found != FORMAT:
        raise ValueError(f"the snapshot has format {found}; this release reads format {FORMAT}")
    return ObjectsHeader(**fields), memoryview(data)[stream.tell() :]


class ForkedSnapshot(StateSnapshot):
    """A snapshot that a child process pickles, while the member continues.

    Args:
        directory: for the temporary file.
        measured: receives the length of the snapshot.
    """

    def __init__(
        self, header: bytes, state: Any, directory: str | None, measured: Callable[[int], None]
    ) -> None:
        self._measured = measured
        self._report: bytes | None = None
        self._deadline_s = time.monotonic() + CHILD_TIMEOUT_S
        with contextlib.ExitStack() as resources:
            self._file = resources.enter_context(tempfile.TemporaryFile(dir=directory))
            self._pipe, child_end = os.pipe()
            resources.callback(os.close, self._pipe)
            try:
                self._child = os.fork()
                if not self._child:
                    self._write_and_exit(header, state, child_end)
            finally:
                os.close(child_end)
            self._resources = resources.pop_all()

    def _write_and_exit(self, header: bytes, state: Any, pipe: int) -> None:
        try:
            self._file.write(header)
            pickle.dump(state, self._file, PICKLE_PROTOCOL)
            self._file.flush()
            os.write(pipe, _WRITTEN)
        except Exception as error:
            os.write(pipe, repr(error).encode()[:REPORT_BYTES_MAX])
        finally:
            os._exit(0)

    def chunks(self) -> Iterator[bytes]:
        """Yield empty chunks until the child has finished, then its file."""
        poll = select.poll()
        poll.register(self._pipe, select.POLLIN)
        while self._report is None:
            if poll.poll(POLL_MS):
                self._report = os.read(self._pipe, REPORT_BYTES_MAX)
            elif time.monotonic() > self._deadline_s:
                raise SnapshotFailed("the child process did not finish; set useFork=False")
            yield b""
        if self._report != _WRITTEN:
            reason = self._report.decode(errors="replace") or "the child process was killed"
            raise SnapshotFailed(f"the state could not be pickled: {reason}")
        offset = 0
        while chunk := os.pread(self._file.fileno(), SNAPSHOT_CHUNK_BYTES_MAX, offset):
            offset += len(chunk)
            yield chunk
        self._measured(offset)

    def release(self) -> None:
        # The program may have collected the child itself.
        with self._resources, contextlib.suppress(ChildProcessError, ProcessLookupError):
            if not os.waitpid(self._child, os.WNOHANG)[0]:
                os.kill(self._child, signal.SIGKILL)
                os.waitpid(self._child, 0)
