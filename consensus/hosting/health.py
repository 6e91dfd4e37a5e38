"""The health of a member."""

from __future__ import annotations

from typing import Final

import attrs

HEALTH_TIMEOUT_S: Final = 0.8
"""Seconds that a check waits for the group; less than the default timeout of Kubernetes' probes."""


@attrs.frozen
class Health:
    """The result of a health check. It is true if the member is ``healthy``.

    Args:
        live: the member runs. If not, its process should be restarted.
        ready: it has confirmed a read with a majority, so it can answer calls.
        problems: why it is not live or not ready, and everything else that needs attention.
    """

    live: bool
    ready: bool
    problems: tuple[str, ...] = ()

    @property
    def healthy(self) -> bool:
        """Whether the member is ready and has no problems."""
        return self.ready and not self.problems

    def __bool__(self) -> bool:
        return self.healthy
