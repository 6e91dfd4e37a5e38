"""JSON as Go's encoder writes it: no zero values, bytes as base64.

Leases and watches have the field names of the Go client's structures.
"""

from __future__ import annotations

import base64
import json
from collections.abc import MutableSequence, Sequence
from typing import Any

from google.protobuf.message import Message

from kvstore.cli.kvctl.golang import duration
from kvstore.cli.kvctl.printers import Health, Printer, SnapshotStatus
from kvstore.pb import etcdserverpb_pb2 as pb


def encoded(value: Any) -> str:
    """Return JSON as Go writes it: compact, UTF-8, with ``<``, ``>`` and ``&`` escaped."""
    text = json.dumps(value, separators=(",", ":"), ensure_ascii=False)
    for char in "<>&\u2028\u2029":
        text = text.replace(char, f"\\u{ord(char):04x}")
    return text


def plain(message: Message) -> dict[str, Any]:
    """Return a message's fields that are not zero, in their order of declaration."""
    fields: dict[str, Any] = {}
    if isinstance(message, pb.ResponseOp):
        chosen = message.WhichOneof("response")
        name = "".join(part.capitalize() for part in str(chosen).split("_"))
        return {"Response": {name: plain(getattr(message, str(chosen)))}}
    present = {field.name: value for field, value in message.ListFields()}
    for field in message.DESCRIPTOR.fields:
        if field.name in present:
            fields[field.name] = _plain(present[field.name])
    return fields


def _plain(value: Any) -> Any:
    if isinstance(value, Message):
        return plain(value)
    if isinstance(value, MutableSequence):
        return [_plain(each) for each in value]
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    return value


def _with_hex_ids(value: Any, name: str = "") -> Any:
    if isinstance(value, dict):
        return {key: _with_hex_ids(each, key) for key, each in value.items()}
    if isinstance(value, list):
        return [_with_hex_ids(each) for each in value]
    return f"{value:x}" if name in ("ID", "cluster_id", "member_id") else value


class JsonPrinter(Printer):
    """One JSON value on a line for each answer."""

    name = "json"

    def _message(self, message: Message) -> None:
        fields = plain(message)
        # As in etcdctl, --hex changes only the answers of the member commands.
        self.write(encoded(_with_hex_ids(fields) if self._hex and "members" in fields else fields))

    def _with_header(self, header: pb.ResponseHeader, **fields: Any) -> None:
        self.write(encoded({**plain(header), **fields}))

    def watch(self, answer: pb.WatchResponse) -> None:
        self.write(
            encoded(
                {
                    "Header": plain(answer.header),
                    "Events": [plain(event) for event in answer.events],
                    "CompactRevision": answer.compact_revision,
                    "Canceled": answer.canceled,
                    "Created": answer.created,
                }
            )
        )

    def grant(self, answer: pb.LeaseGrantResponse) -> None:
        self._with_header(answer.header, ID=answer.ID, TTL=answer.TTL, Error=answer.error)

    def keep_alive(self, answer: pb.LeaseKeepAliveResponse) -> None:
        self._with_header(answer.header, ID=answer.ID, TTL=answer.TTL)

    def time_to_live(self, answer: pb.LeaseTimeToLiveResponse, keys: bool) -> None:
        attached = [base64.b64encode(key).decode() for key in answer.keys] or None
        self._with_header(
            answer.header,
            id=answer.ID,
            ttl=answer.TTL,
            **{"granted-ttl": answer.grantedTTL, "keys": attached},
        )

    def leases(self, answer: pb.LeaseLeasesResponse) -> None:
        self._with_header(answer.header, leases=[{"id": lease.ID} for lease in answer.leases])

    def endpoint_health(self, all_health: Sequence[Health]) -> None:
        self.write(
            encoded(
                [
                    {
                        "endpoint": health.endpoint,
                        "health": health.healthy,
                        "took": duration(health.took_s),
                        **({"error": health.error} if health.error else {}),
                    }
                    for health in all_health
                ]
            )
        )

    def endpoint_status(self, statuses: Sequence[tuple[str, pb.StatusResponse]]) -> None:
        self.write(
            encoded([{"Endpoint": name, "Status": plain(status)} for name, status in statuses])
        )

    def endpoint_hashkv(self, hashes: Sequence[tuple[str, pb.HashKVResponse]]) -> None:
        self.write(
            encoded([{"Endpoint": name, "HashKV": plain(answer)} for name, answer in hashes])
        )

    def snapshot_status(self, status: SnapshotStatus) -> None:
        self.write(
            encoded(
                {
                    "hash": status.hash,
                    "revision": status.revision,
                    "totalKey": status.total_keys,
                    "totalSize": status.total_size_bytes,
                }
            )
        )
