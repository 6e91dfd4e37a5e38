"""Measures how long calls take (``--metrics=extensive``)."""

from __future__ import annotations

import time
from typing import Any, Final

import attrs

from consensus.runtime.stats import Durations
from kvstore.rpc.registry import Method

BOUNDS_S: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""Upper bounds of the buckets (etcd's)."""


def timed(method: Method) -> Method:
    """Return the method with a handler that records its durations in ``stats.durations``."""
    durations = Durations(BOUNDS_S)

    async def handler(*arguments: Any) -> Any:
        began = time.perf_counter()
        try:
            return await method.handler(*arguments)
        finally:
            durations.observe(time.perf_counter() - began)

    result = attrs.evolve(method, handler=handler, shortcut=None)
    result.stats.durations = durations
    return result
