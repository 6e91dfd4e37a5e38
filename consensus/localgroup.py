"""A group of ``raftyard serve`` processes on the local host, for examples and tests."""

from consensus.hosting.localgroup import NAMES as NAMES
from consensus.hosting.localgroup import LocalGroup

__all__ = ["LocalGroup"]
