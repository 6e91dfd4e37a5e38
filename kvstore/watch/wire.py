"""Encodes WatchResponses from parts that many watchers share.

The events of a revision are encoded once. Protocol Buffers encode the fields of a message one after
another, so the response for each watcher is its own header and watch ID followed by the shared
bytes. Field numbers are those of ``etcdserverpb.WatchResponse`` and ``mvccpb.Event``.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Final

import attrs

from kvstore.pb import etcdserverpb_pb2, mvccpb_pb2
from kvstore.pb.fields import BytesField, varint

_HEADER: Final = b"\x0a"  # field 1, length-delimited
_WATCH_ID: Final = b"\x10"  # field 2, varint
_CREATED: Final = b"\x18\x01"  # field 3, true
_CANCELED: Final = b"\x20\x01"  # field 4, true
_COMPACT_REVISION: Final = b"\x28"  # field 5, varint
_CANCEL_REASON: Final = b"\x32"  # field 6, length-delimited
_FRAGMENT: Final = b"\x38\x01"  # field 7, true
EVENTS: Final = BytesField(11)
_EVENT_PREV_KV: Final = BytesField(3)


def header_field(header: etcdserverpb_pb2.ResponseHeader) -> bytes:
    """Encode the ``header`` field of a WatchResponse."""
    data = header.SerializeToString()
    return _HEADER + varint(len(data)) + data


def watch_id_field(watch_id: int) -> bytes:
    """Encode the ``watch_id`` field, which is omitted for 0."""
    return _WATCH_ID + varint(watch_id) if watch_id else b""


def event_field(event: mvccpb_pb2.Event, prev_kv: mvccpb_pb2.KeyValue | None = None) -> bytes:
    """Encode one element of ``events``."""
    data = event.SerializeToString()
    if prev_kv is not None:
        previous = prev_kv.SerializeToString()
        data += _EVENT_PREV_KV[len(previous)] + previous
    return EVENTS[len(data)] + data


@attrs.define(eq=False, on_setattr=attrs.setters.NO_OP)
class EventBlock:
    """The encoded events of one response. Never changed; a frozen class is slower to create."""

    events: tuple[bytes, ...]
    data: bytes

    @classmethod
    def of(cls, events: Sequence[bytes]) -> EventBlock:
        """Return a block of events that ``event_field`` has encoded."""
        return cls(tuple(events), events[0] if len(events) == 1 else b"".join(events))

    @classmethod
    def join(cls, *blocks: EventBlock) -> EventBlock:
        """Return one block with the events of several."""
        events = tuple(chain.from_iterable(block.events for block in blocks))
        return cls(events, b"".join([block.data for block in blocks]))


def created(header: bytes, watch_id: int, cancel_reason: str = "") -> bytes:
    """Return the response to a create request, which is refused if there is a reason."""
    message = header + watch_id_field(watch_id) + _CREATED
    return message + _CANCELED + _reason(cancel_reason) if cancel_reason else message


def canceled(header: bytes, watch_id: int, compact_revision: int = 0, reason: str = "") -> bytes:
    """Return the response that ends a watch."""
    message = header + watch_id_field(watch_id) + _CANCELED
    if compact_revision:
        message += _COMPACT_REVISION + varint(compact_revision)
    return message + _reason(reason) if reason else message


def _reason(text: str) -> bytes:
    data = text.encode()
    return _CANCEL_REASON + varint(len(data)) + data


def fragments(own: bytes, block: EventBlock, bytes_max: int) -> Iterator[tuple[bytes, bytes]]:
    """Split a response into fragments of less than ``bytes_max`` bytes, or of one larger event.

    Yields the own bytes and the events of each; all but the last have the field ``fragment``.
    """
    if len(own) + len(block.data) < bytes_max or len(block.events) < 2:
        yield own, block.data
        return
    fragment: list[bytes] = []
    size = len(own) + len(_FRAGMENT)
    for event in block.events:
        if fragment and size + len(event) >= bytes_max:
            yield own + _FRAGMENT, b"".join(fragment)
            fragment = []
            size = len(own) + len(_FRAGMENT)
        fragment.append(event)
        size += len(event)
    yield own, b"".join(fragment)
