"""Alters the fields of a response, to test that the comparison notices it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from tests.differential.compare import (
    IDENTITY_FIELDS,
    is_repeated,
)

INVISIBLE = {
    "StatusResponse": {
        "version",
        "dbSize",
        "leader",
        "raftIndex",
        "raftTerm",
        "raftAppliedIndex",
        "dbSizeInUse",
        "storageVersion",
        "dbSizeQuota",
        "downgradeInfo",
    },
    "HashResponse": {"hash"},
    "HashKVResponse": {"hash", "hash_revision"},
    "Member": {"ID", "name"},
}
"""Fields whose values are each system's own: what ``NORMALISED`` brings to one form."""
NOT_COUNTED = {"MemberListResponse": {"members"}}
"""One member answers for three: how many there are is not compared, what each looks like is."""


def altered(message: Message, path: str = "") -> Iterator[str]:
    """Alter one field after another in place; yields its path while it is altered."""
    hidden = INVISIBLE.get(message.DESCRIPTOR.name, set())
    for field in message.DESCRIPTOR.fields:
        if field.name in hidden or (field.containing_oneof and not message.HasField(field.name)):
            continue
        where = f"{path}.{field.name}" if path else field.name
        before = type(message).FromString(message.SerializeToString())
        if is_repeated(field):
            keep = 0 if field.name in NOT_COUNTED.get(message.DESCRIPTOR.name, ()) else 1
            del getattr(message, field.name)[keep:]
            yield f"{where}: cut to {keep}"
            message.CopyFrom(before)
            for item in getattr(message, field.name)[:1]:
                if isinstance(item, Message):
                    yield from altered(item, f"{where}[0]")
                    message.CopyFrom(before)
            continue
        if field.type == FieldDescriptor.TYPE_MESSAGE:
            message.ClearField(field.name)
            yield f"{where}: gone"
            message.CopyFrom(before)
            yield from altered(getattr(message, field.name), where)
            message.CopyFrom(before)
            continue
        if field.name not in IDENTITY_FIELDS:
            alter(message, field)
            yield where
            message.CopyFrom(before)
        message.ClearField(field.name)
        yield f"{where}: not set"
        message.CopyFrom(before)


def alter(message: Any, field: FieldDescriptor) -> None:
    """Change one plain field to another value."""
    value = getattr(message, field.name)
    match field.type:
        case FieldDescriptor.TYPE_BOOL:
            setattr(message, field.name, not value)
        case FieldDescriptor.TYPE_STRING | FieldDescriptor.TYPE_BYTES:
            setattr(message, field.name, value + value)
        case FieldDescriptor.TYPE_ENUM:
            setattr(message, field.name, value + 1)
        case _:
            setattr(message, field.name, value + 1_000_000)
