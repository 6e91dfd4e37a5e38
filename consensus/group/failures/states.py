"""The states that failed commands have left in machines in memory.

A command that has failed may succeed when the log is applied again, so a replay cannot compute the
state that the group has decided on. It reads the file ``failed-INDEX-EFFECT.state`` instead, which
has the snapshot of one machine and its SHA-256.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Iterable
from pathlib import Path

from consensus.machines.adapter import Adapter
from consensus.runtime.concurrency.threadpool import ThreadPool
from consensus.runtime.logs import get_logger
from consensus.statemachine import Steps, freeze, releasing
from consensus.storage.durable import create_private, sync_directory, sync_file
from consensus.types import Entry, Position

log = get_logger(__name__)


class FailedStates:
    """The files in ``directory``, if there is one. The thread of ``files`` does the I/O."""

    def __init__(self, directory: Path | None, files: ThreadPool) -> None:
        self._directory = directory
        self._files = files
        self._outdated: dict[Adapter, set[Path]] = {}

    def save_steps(self, index: int, effect: str, adapter: Adapter) -> Steps[None]:
        """Store a machine's state durably. If that fails, a replay runs the command again."""
        if self._directory is None:
            return
        try:
            chunks = []
            with releasing((yield from freeze(adapter.trial_snapshot()))) as snapshot:
                for chunk in snapshot.chunks():
                    chunks.append(chunk)
                    yield None
            written = self._files.submit(_write, _path(self._directory, index, effect), chunks)
            yield written
            written.result()
        except Exception as error:
            kind = type(error).__name__
            log.warning("the state after a failed command was not saved", index=index, error=kind)

    def load_steps(self, entry: Entry, effect: str, adapter: Adapter) -> Steps[bool]:
        """Give a machine the stored state with this effect; return whether there is one."""
        if self._directory is None:
            return False
        yield (read := self._files.submit(_read, _path(self._directory, entry.index, effect)))
        if (data := read.result()) is None:
            return False
        position = Position(entry.index, entry.term, entry.clock_ms)
        replace_state = yield from adapter.prepare_restore([data], position)
        replace_state()
        return True

    def note_skip(self, adapter: Adapter) -> None:
        """Note that the later states which this machine has saved include a skipped command.

        A file does not name its machine, so it is removed only when the replay reaches its command.
        """
        self._outdated[adapter] = set(self._paths())

    def remove_if_outdated(self, index: int, effect: str, adapter: Adapter) -> bool:
        """Remove a state that was saved before ``note_skip``; return whether there was one."""
        path = self._directory and _path(self._directory, index, effect)
        if path is None or path not in self._outdated.get(adapter, ()):
            return False
        with contextlib.suppress(OSError):
            path.unlink()
        return True

    def _paths(self) -> Iterable[Path]:
        return self._directory.glob("failed-*-*.state") if self._directory else ()

    def remove_up_to(self, index: int) -> None:
        """Remove the states of commands that no start applies again."""
        for path in self._paths():
            with contextlib.suppress(OSError, ValueError):
                if int(path.name.split("-")[1]) <= index:
                    path.unlink()


def _path(directory: Path, index: int, effect: str) -> Path:
    return directory / f"failed-{index}-{effect}.state"


def _write(path: Path, chunks: Iterable[bytes]) -> None:
    if _read(path) is not None:  # a vote may rely on it, so it must stay complete
        return
    digest = hashlib.sha256()
    with create_private(path) as file:
        for chunk in chunks:
            digest.update(chunk)
            file.write(chunk)
        file.write(digest.digest())
        file.flush()
        sync_file(file.fileno())
    sync_directory(path.parent)


def _read(path: Path) -> bytes | None:
    """Return the snapshot in a file; None if the file is missing, incomplete or damaged."""
    try:
        data = path.read_bytes()
    except FileNotFoundError:
        return None
    size = hashlib.sha256().digest_size
    snapshot = data[:-size]
    return snapshot if hashlib.sha256(snapshot).digest() == data[-size:] else None
