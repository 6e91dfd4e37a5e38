"""What the framework does with a machine's state, depending on where the machine keeps it."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any

from consensus.errors import SnapshotFailed
from consensus.runtime.releases import NEWEST_RELEASE
from consensus.statemachine import (
    Hashes,
    NodeContext,
    Steps,
    digest_steps,
    read_chunks,
    releasing,
    run_steps,
)
from consensus.types import Position

if TYPE_CHECKING:
    from consensus.machines.adapter import Adapter

ReplaceState = Callable[[], object]


class StateStorage:
    """A state on disk. It may not fit into memory, so the framework takes no copy of it."""

    initial_state: list[bytes] | None = None
    """The snapshot to which ``reset`` returns, if there is one."""
    recorded_state: list[bytes] | None = None
    """The same for ``start_over`` and the next run. It exists even if it needs a newer release."""
    is_initial_state_replaced = False
    """Whether that snapshot is from an earlier run, and may differ from a new machine."""

    def __init__(self, adapter: Adapter) -> None:
        self._adapter = adapter

    def open(self, directory: Path) -> None:
        """Let the machine open its files."""
        self._adapter.open_storage(directory)

    def observer(self, context: NodeContext) -> Any:
        """Return the observer that reports data which a snapshot would lose, or None."""

    def attributes(self, dump: Callable[[], Any]) -> Any:
        """Return the attributes that are the state; ``dump`` returns those of the machine."""
        return {}

    def is_unstorable(self, error: Exception) -> bool:
        """Return whether the error of a hash shows that no snapshot can be written."""
        return False

    def effect_steps(self) -> Steps[Hashes | None]:
        """Return the hashes after a failed command; None if the machine cannot tell its effect."""
        yield from ()
        return None

    def check_beginning(self) -> None:
        """Raise ``TypeError`` if the beginning of a snapshot cannot be written."""

    def check_completely(self) -> None:
        """Raise ``TypeError`` or ``SnapshotFailed`` if a snapshot cannot be written."""

    def remember_initial_state(self) -> None:
        """Let ``reset`` and ``start_over`` return the machine to its current state."""

    def reset(self) -> None:
        """Return to ``initial_state`` while applying an entry. Logged entries depend on this."""

    def start_over(self) -> None:
        """Return to the state of a new machine, before a log is applied from its beginning."""
        if self.recorded_state is not None:
            run_steps(self._adapter.restore_steps(self.recorded_state, Position()))

    def replace_initial_state(self, chunks: list[bytes]) -> None:
        """Begin with the initial state of an earlier run instead. No command may have run yet."""
        if chunks != self.recorded_state:
            run_steps(self._adapter.restore_steps(chunks, Position()))  # first, because it may fail
            self.initial_state = self.recorded_state = chunks
            self.is_initial_state_replaced = True

    def prepare_restore(self, chunks: Iterable[bytes], position: Position) -> Steps[ReplaceState]:
        """Read a snapshot in steps; return the function that replaces the state with it."""
        yield from self._adapter.restore_steps(chunks, position)
        return lambda: None


class MemoryStorage(StateStorage):
    """A state in memory. It outlives a member only as a snapshot, so that must be possible."""

    def open(self, directory: Path) -> None:
        """There are no files."""

    def observer(self, context: NodeContext) -> Any:
        return context.observe(self._adapter)

    def attributes(self, dump: Callable[[], Any]) -> Any:
        return dump()

    def is_unstorable(self, error: Exception) -> bool:
        return isinstance(error, TypeError | SnapshotFailed)

    def effect_steps(self) -> Steps[Hashes | None]:
        return self._adapter.hash_steps()

    def check_beginning(self) -> None:
        with releasing(self._adapter.trial_snapshot()) as snapshot:
            try:
                next(snapshot.chunks(), None)
            except SnapshotFailed as error:
                raise TypeError(str(error)) from None

    def check_completely(self) -> None:
        run_steps(digest_steps(self._adapter.trial_snapshot()))

    def remember_initial_state(self) -> None:
        if self.initial_state is None:
            with contextlib.suppress(Exception):  # ``Adapter.check_state`` reports it
                self.initial_state = read_chunks(self._adapter.trial_snapshot())
        if self.recorded_state is None:
            self.recorded_state = self.initial_state or self._snapshot_of_newest_release()

    def _snapshot_of_newest_release(self) -> list[bytes] | None:
        """No release is active at startup, but the values of some classes need one.

        ``reset`` must not use the result, because that would change the effect of old commands.
        """
        assert self._adapter.context is not None
        time = self._adapter.context.group_time
        active, time.release = time.release, NEWEST_RELEASE
        try:
            return read_chunks(self._adapter.trial_snapshot())
        except Exception:  # ``Adapter.check_state`` reports it
            return None
        finally:
            time.release = active

    def reset(self) -> None:
        if self.initial_state is not None:
            run_steps(self._adapter.restore_steps(self.initial_state, Position()))

    def prepare_restore(self, chunks: Iterable[bytes], position: Position) -> Steps[ReplaceState]:
        kept = []
        for chunk in chunks:
            kept.append(chunk)
            yield None
        return lambda: run_steps(self._adapter.restore_steps(kept, position))
