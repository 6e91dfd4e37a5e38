"""The native engine: the Raft core with a write-ahead log and a TCP transport."""

from consensus.engines.native.engine import NativeEngine
from consensus.engines.native.options import EngineOptions

__all__ = ["EngineOptions", "NativeEngine"]
