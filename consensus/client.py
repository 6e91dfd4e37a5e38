"""Clients of members with a client port: ``raftyard serve``, or a ``Replica`` that opens one."""

from consensus.remote.client import Client, SyncClient

__all__ = ["Client", "SyncClient"]
