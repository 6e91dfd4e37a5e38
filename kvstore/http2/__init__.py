"""HTTP/2 server for ASGI applications (RFC 9113): one ``asyncio.Protocol`` for each connection.

HPACK comes from the ``hpack`` library.
``docs/project/decisions`` explains why no HTTP/2 library is used.
"""
