"""The figures of several rounds as one cell of a table."""

from __future__ import annotations

from collections.abc import Sequence
from statistics import median


def spread(figures: Sequence[float], form: str) -> str:
    """Return the median, and the lowest and highest figure if they differ."""
    middle, low, high = (format(pick(figures), form) for pick in (median, min, max))
    return middle if low == high else f"{middle} ({low} to {high})"
