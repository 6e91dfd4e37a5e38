"""The CPU time that a node's event loop has spent on its machine."""

from __future__ import annotations

from typing import Protocol, runtime_checkable

import attrs


@attrs.define
class CpuTimes:
    """Totals since the start of the node.

    Args:
        commands_s: for applying commands.
        tasks_s: for the work between batches, such as freezing a snapshot.
    """

    commands_s: float = 0.0
    tasks_s: float = 0.0


@runtime_checkable
class MeasuringHost(Protocol):
    """The host of an engine, if it measures its work. A simulated host does not.

    The names are private, because a node is its engine's host, and they are not for its users.
    """

    _cpu_times: CpuTimes

    def _may_save_early(self) -> bool:
        """Return whether a snapshot may be written although the log is still small."""
