"""The faults that several searches share."""

from __future__ import annotations

FAULTS = (
    *("stop", "crash", "lose_power", "start", "start", "partition", "heal", "heal"),
    *("rebuild", "join", "snapshot", "transfer_leadership", "advance_clock", "settle"),
)
