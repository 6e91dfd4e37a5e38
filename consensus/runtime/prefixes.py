"""Replaces ``os.path.commonprefix``, which Python 3.15 deprecates."""

from collections.abc import Sequence
from typing import AnyStr


def common_prefix[AnyStr: (bytes, str)](values: Sequence[AnyStr]) -> AnyStr:
    """Return the longest start that one or more strings share."""
    first, last = min(values), max(values)
    for index in range(len(first)):
        if first[index] != last[index]:
            return first[:index]
    return first
