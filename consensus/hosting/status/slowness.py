"""Connects a node's measurement of its own slowness with the members' reports."""

from __future__ import annotations

from consensus.hosting.status.reporter import Reporter
from consensus.node.slowness import Slowness


async def report_slowness(slowness: Slowness, reporter: Reporter) -> None:
    """Supply the leader's view, and send it each new cause, until the task is cancelled."""
    slowness.is_behind_leader = reporter.is_behind_leader
    slowness.commands_hint = " (the metric raftyard_command_seconds_total)"
    while await slowness.changed.wait():
        # A regular exchange needs many turns of the loop, and each may take seconds.
        slowness.changed.clear()
        await reporter.refresh()
