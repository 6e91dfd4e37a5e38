"""Blocking calls for programs without asyncio."""

from consensus.calls.callers import AwaitableCaller, BlockingCaller, Result
from consensus.hosting.syncnode import SyncNode
from consensus.runtime.concurrency.loopthread import JOIN_TIMEOUT_S as JOIN_TIMEOUT_S

__all__ = ["AwaitableCaller", "BlockingCaller", "Result", "SyncNode"]
