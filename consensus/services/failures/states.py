"""Saves the state of an in-memory machine as a failed command has left it.

A command that has failed may succeed when the log is applied again, so a replay cannot compute the
state that the group has decided on. It reads the file ``failed-INDEX-EFFECT.state`` instead, which
has the snapshot of one machine and its SHA-256.

If an operator then skips an earlier command of the same machine, loading that file would bring the
skipped effect back. The file does not name its machine, so the member cannot simply delete it.
Instead, it creates the empty marker ``failed-INDEX-EFFECT.MACHINE.outdated`` for every later state,
where ``MACHINE`` is a hash of the machine's name. Other machines ignore the marker.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Iterable, Iterator
from pathlib import Path

from consensus.errors import StorageError
from consensus.machines.adapter import Adapter
from consensus.runtime.concurrency.threadpool import ThreadPool
from consensus.runtime.logs import get_logger
from consensus.runtime.system.files import matching_files
from consensus.runtime.system.shortage import when_available
from consensus.statemachine import Steps, freeze, releasing
from consensus.storage.durable import create_private, sync_directory, sync_file
from consensus.types import Entry, Position

log = get_logger(__name__)


class FailedStates:
    """Saves and loads these states in the thread ``files``. Without a directory, it keeps none."""

    def __init__(self, directory: Path | None, files: ThreadPool) -> None:
        self._directory = directory
        self._files = files

    def save_steps(self, index: int, effect: str, adapter: Adapter) -> Steps[None]:
        """Store a machine's state durably. If that fails, a replay runs the command again."""
        if self._directory is None:
            return
        path = _path(self._directory, index, effect)
        try:
            # The machine has now reached this state without any command that was skipped.
            yield (removed := self._files.submit(_remove_markers, path))
            removed.result()
            chunks = []
            with releasing((yield from freeze(adapter.trial_snapshot()))) as snapshot:
                for chunk in snapshot.chunks():
                    chunks.append(chunk)
                    yield None
            written = self._files.submit(_write, path, chunks)
            yield written
            written.result()
        except Exception as error:
            kind = type(error).__name__
            log.warning("the state after a failed command was not saved", index=index, error=kind)

    def load_steps(self, entry: Entry, effect: str, adapter: Adapter) -> Steps[bool]:
        """Restore a machine from the saved state with this effect; return whether it exists."""
        if self._directory is None:
            return False
        yield (read := self._files.submit(_read, _path(self._directory, entry.index, effect)))
        if (data := read.result()) is None:
            return False
        position = Position(entry.index, entry.term, entry.clock_ms)
        replace_state = yield from adapter.prepare_restore([data], position)
        replace_state()
        return True

    def outdate_steps(self, skipped_index: int, machine: str) -> Steps[None]:
        """Record durably that a machine's states after ``skipped_index`` include that command."""
        yield (written := self._files.submit(self._write_markers, skipped_index, machine))
        if (error := written.exception()) is not None:
            raise StorageError(f"the skip cannot be recorded in {self._directory}: {error}")

    def remove_if_outdated(self, index: int, effect: str, machine: str) -> bool:
        """Return whether a state includes a skipped command. If so, keep only its marker."""
        path = self._directory and _path(self._directory, index, effect)
        if path is None or not _marker(path, machine).exists():
            return False
        with contextlib.suppress(OSError):
            path.unlink()
        return True

    def remove_up_to(self, index: int) -> None:
        """Delete the states and markers up to ``index``, which no restart will replay."""
        with contextlib.suppress(OSError):  # a later call removes the rest
            for failed_index, path in [*self._find("state"), *self._find("outdated")]:
                if failed_index <= index:
                    path.unlink()

    def _write_markers(self, skipped_index: int, machine: str) -> None:
        for failed_index, path in self._find("state"):
            if failed_index > skipped_index:
                with create_private(_marker(path, machine)) as file:
                    sync_file(file.fileno())
                sync_directory(path.parent)

    def _find(self, extension: str) -> Iterator[tuple[int, Path]]:
        """Yield each file with this extension, together with the index of its command."""
        if self._directory is None:
            return
        for path in matching_files(self._directory, f"failed-*-*.{extension}"):
            if (index := path.name.split("-")[1]).isdecimal():
                yield int(index), path


def _path(directory: Path, index: int, effect: str) -> Path:
    return directory / f"failed-{index}-{effect}.state"


def _marker(state: Path, machine: str) -> Path:
    return state.with_suffix(f".{hashlib.sha256(machine.encode()).hexdigest()[:16]}.outdated")


def _remove_markers(state: Path) -> None:
    for marker in matching_files(state.parent, f"{state.stem}.*.outdated"):
        marker.unlink(missing_ok=True)
        sync_directory(state.parent)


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
        data = when_available(path, path.read_bytes)
    except FileNotFoundError:
        return None
    size = hashlib.sha256().digest_size
    snapshot = data[:-size]
    return snapshot if hashlib.sha256(snapshot).digest() == data[-size:] else None
