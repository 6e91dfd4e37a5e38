"""Whether values are encoded and decoded with the corrections of release 0.4.

Inside a command or query that depends on the group's activation. Snapshots are written and read
outside of calls, and always have the corrections that release 0.3 can read.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Final

from consensus.codec.current import active_release
from consensus.runtime.releases import RELEASE_0_4, Release

_RELEASE: Final[ContextVar[Release | None]] = ContextVar("release of values", default=None)


def release_of_values() -> Release:
    """Return the release whose rules for values apply now."""
    return _RELEASE.get() or active_release()


def are_corrected() -> bool:
    """Return whether the corrections apply now."""
    return (_RELEASE.get() or active_release()) >= RELEASE_0_4


@contextlib.contextmanager
def as_release(release: Release) -> Iterator[None]:
    """Encode and decode values in the block as a command of ``release`` does."""
    token = _RELEASE.set(release)
    try:
        yield
    finally:
        _RELEASE.reset(token)
