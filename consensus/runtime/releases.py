"""Compares the names of Raftyard's releases."""

from __future__ import annotations

import functools
import re


@functools.lru_cache(maxsize=64)
def is_at_least(release: str, wanted: str) -> bool:
    """Return whether ``release`` is ``wanted`` or a later one. An empty name is the oldest."""
    return _numbers(release) >= _numbers(wanted)


def _numbers(release: str) -> list[int]:
    return [int(number) for number in re.findall(r"[0-9]{1,9}", release)[:3]]
