"""Adds a delay to each sync of any program, as a network disk does. See ``slowsync.c``."""

from benchmarks.common.programs import compiled


def sync_delay_prefix(delay_ms: float) -> tuple[str, ...]:
    """Return the words to put before a command; none for a delay of 0."""
    if not delay_ms:
        return ()
    return str(compiled("slowsync")), str(round(delay_ms * 1000))
