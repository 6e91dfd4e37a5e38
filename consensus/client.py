"""Clients that connect to the client port of ``raftyard serve`` or of a ``Replica``."""

from consensus.remote.client import Client, SyncClient

__all__ = ["Client", "SyncClient"]
