"""Calls over the network: the client, the protocols of the client port, and their server.

- ``endpoints`` chooses the member that a client uses.
- ``connection`` and ``server`` are the two ends of the protocol in ``frames``.
- ``blocking`` makes the calls of a ``SyncClient`` in the calling thread, over ``socket_transport``.
- ``http`` makes calls where that protocol is not available.
- ``operations`` administers a group over HTTP, and ``surveys`` asks all its members.
- ``wire`` encodes results and errors for both protocols.
- ``permissions`` finds the calls that a credential does not allow.
"""
