"""Whether values are encoded and decoded with the corrections of a release.

Inside a command or query that depends on the group's activation. Snapshots are written and read
outside of calls, and always have the corrections that release 0.3 can read. Only the
completion of models follows the release that was active in the snapshot; see ``completion``.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Final

from consensus.codec.current import active_release
from consensus.runtime.behaviours import COMPLETED_MODELS
from consensus.runtime.concurrency.steps import stepped_by
from consensus.runtime.releases import Release
from consensus.statemachine import GroupTime, Steps, T

_RELEASE: Final[ContextVar[Release | None]] = ContextVar("release of values", default=None)
_SNAPSHOT_TIME: Final[ContextVar[GroupTime | None]] = ContextVar("time of snapshot", default=None)


def release_of_values() -> Release:
    """Return the release whose rules for values apply now."""
    return _RELEASE.get() or active_release()


class as_release:
    """Encode and decode values in the block as a command of ``release`` does.

    It is a class because most commands enter it, and ``contextmanager`` is several times slower.
    """

    def __init__(self, release: Release) -> None:
        self._release = release

    def __enter__(self) -> None:
        self._token = _RELEASE.set(self._release)

    def __exit__(self, *error: object) -> None:
        _RELEASE.reset(self._token)


def are_models_completed() -> bool:
    """Return whether a pydantic model that is read now gets the private defaults that it lacks."""
    time = _SNAPSHOT_TIME.get()
    return COMPLETED_MODELS.applies_in(release_of_values() if time is None else time.release)


@contextlib.contextmanager
def reading_snapshot(time: GroupTime) -> Iterator[None]:
    """Read a snapshot in the block. ``time`` must have its release before a machine is read.

    An outer block takes precedence, because the snapshot of a group names its own release.
    """
    token = _SNAPSHOT_TIME.set(_SNAPSHOT_TIME.get() or time)
    try:
        yield
    finally:
        _SNAPSHOT_TIME.reset(token)


def snapshot_reading_steps(time: GroupTime, steps: Steps[T]) -> Steps[T]:
    """Run each step in ``reading_snapshot``, which does not affect the work between the steps."""
    return stepped_by(reading_snapshot(time)(steps.__next__), steps)
