"""Calls over the network: the client, and the protocols of the client port.

- ``endpoints`` chooses the member that a client uses.
- ``connection`` speaks the protocol in ``frames``. Its other end is ``hosting.ports.server``.
- ``blocking`` makes the calls of a ``SyncClient`` in the calling thread, over ``socket_transport``.
- ``http`` makes calls where that protocol is not available.
- ``operations`` administers a group over HTTP, and ``surveys`` asks all its members.
- ``wire`` encodes results and errors for both protocols.
"""
