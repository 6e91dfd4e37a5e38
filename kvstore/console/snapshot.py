"""Sends a snapshot of the store as a file."""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator
from typing import Final

from consensus.console.files import API_HEADERS
from kvstore.console.calls import UserCalls
from kvstore.errors import EtcdError
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.rpc.http import Send

DIGEST_BYTES: Final = hashlib.sha256().digest_size
"""Size of the checksum at the end, which ``remaining_bytes`` does not include."""


async def send_snapshot(calls: UserCalls, send: Send) -> None:
    """Send the file that ``kvctl snapshot save`` writes.

    After the headers an error leaves the response incomplete, so that the download fails.
    """
    started = False

    async def requests() -> AsyncIterator[pb.SnapshotRequest]:
        yield pb.SnapshotRequest()

    async def on_response(response: pb.SnapshotResponse) -> None:
        nonlocal started
        if not started:
            started = True
            size = len(response.blob) + response.remaining_bytes + DIGEST_BYTES
            headers = [
                (b"content-type", b"application/octet-stream"),
                (b"content-length", b"%d" % size),
                *API_HEADERS,
            ]
            await send({"type": "http.response.start", "status": 200, "headers": headers})
        await send({"type": "http.response.body", "body": response.blob, "more_body": True})

    try:
        await calls.stream("Maintenance/Snapshot", requests(), on_response)
    except EtcdError:
        if not started:
            raise
    else:
        await send({"type": "http.response.body", "body": b"", "more_body": False})
