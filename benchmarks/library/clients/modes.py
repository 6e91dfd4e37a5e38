"""The conditions of a comparison, which apply to all systems alike."""

from typing import Final, NamedTuple

NETWORK_DELAY_MS: Final = 0.25
"""In each direction, between servers and between a client and its server."""
SYNC_DELAY_MS: Final = 1.0


class Mode(NamedTuple):
    has_delays: bool = False
    has_secret: bool = False


MODES: Final = {"usual": Mode(has_delays=True), "plain": Mode(), "secret": Mode(has_secret=True)}
