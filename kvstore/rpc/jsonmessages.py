"""Converts messages to JSON and back, in the forms of etcd's gateway.

``google.protobuf.json_format`` is written in Python and slow: 100,000 keys take more than a second.
So larger messages are converted in a thread. There is only one, because several would leave the
event loop too little of the interpreter's time.
"""

from __future__ import annotations

import asyncio
import json
import re
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from typing import Any, Final

from google.protobuf import json_format
from google.protobuf.descriptor import EnumDescriptor, FieldDescriptor
from google.protobuf.message import Message

from kvstore.errors import TOO_MANY_OPS, Code, EtcdError, Status
from kvstore.mvcc.validate import NESTED_FACTOR
from kvstore.rpc.http import compact_json

INLINE_BYTES_MAX: Final = 16 * 1024
"""Size of a message that is converted without the thread, which takes a few milliseconds."""
BASE64: Final = re.compile(r"[A-Za-z0-9+/_\r\n-]*={0,2}[\r\n]*")
"""Both alphabets, and the line ends that the program ``base64`` writes."""


class Converter:
    """Converts the messages of one gateway."""

    def __init__(self, max_txn_ops: int) -> None:
        self._operations_max = NESTED_FACTOR * max_txn_ops
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="json")

    async def to_message(self, kind: type[Message], text: bytes) -> Message:
        """Return the message of a JSON object; raise ``EtcdError`` if it is invalid."""
        if len(text) <= INLINE_BYTES_MAX:
            return _to_message(kind, text, self._operations_max)
        loop = asyncio.get_running_loop()
        return await loop.run_in_executor(
            self._thread, _to_message, kind, text, self._operations_max
        )

    async def to_json(self, kind: type[Message], message: Message | bytes) -> bytes:
        """Return a message, serialized or not, as JSON."""
        # The serialized message has a size, and does not change while the thread reads it.
        data = message if isinstance(message, bytes) else message.SerializeToString()
        if len(data) <= INLINE_BYTES_MAX:
            return _to_json(kind, data)
        return await asyncio.get_running_loop().run_in_executor(self._thread, _to_json, kind, data)


def bad_request(message: str) -> EtcdError:
    """Return an error with the code INVALID_ARGUMENT."""
    return EtcdError(Status(Code.INVALID_ARGUMENT, message))


def _to_json(kind: type[Message], data: bytes) -> bytes:
    message = kind.FromString(data)
    return compact_json(json_format.MessageToDict(message, preserving_proto_field_name=True))


def _to_message(kind: type[Message], text: bytes, operations_max: int) -> Message:
    try:
        value = json.loads(text)
    except ValueError as error:
        raise bad_request(f"the request's body is not JSON: {error}") from None
    except RecursionError:
        raise bad_request("the request's JSON is nested too deeply") from None
    if not isinstance(value, dict):
        raise bad_request(f"expected a JSON object, got {type(value).__name__}")
    message = kind()
    try:
        check_values(value, message, operations_max)
        return json_format.ParseDict(value, message, ignore_unknown_fields=True)
    except (json_format.ParseError, ValueError) as error:
        raise bad_request(str(error)) from None


def check_values(value: dict[str, Any], message: Message, operations_max: int) -> None:
    """Check the base64 texts and enum names of a JSON object, at any depth.

    ``json_format`` ignores characters that are not base64, so that an unencoded key would become
    another key. Together with unknown fields it ignores unknown enum names, so that a comparison
    with a misspelt operator would succeed.

    The texts are changed to the URL-safe alphabet, because ``json_format`` decodes them with a
    function in which Python 3.15 deprecates the other one.

    Raises:
        ValueError: a value is invalid, in the words of etcd.
        EtcdError: a transaction has more than ``operations_max`` operations, including nested
            ones. Converting them all before the refusal would take seconds.
    """
    pending: list[tuple[dict[str, Any], Any]] = [(value, message.DESCRIPTOR)]
    while pending:
        value, descriptor = pending.pop()
        fields = _checked_fields(descriptor)
        for name, content in value.items():
            field = fields.get(name)
            if field is None:
                continue
            if descriptor.name == "TxnRequest" and isinstance(content, list):
                operations_max -= len(content)
                if operations_max < 0:
                    raise EtcdError(TOO_MANY_OPS)
            for item in content if isinstance(content, list) else (content,):
                if isinstance(item, dict) and field.message_type is not None:
                    pending.append((item, field.message_type))
                elif isinstance(item, str) and field.enum_type is not None:
                    _check_enum(item, field.enum_type)
                elif isinstance(item, str) and field.type == FieldDescriptor.TYPE_BYTES:
                    _check_base64(item)
                    if item is content:  # requests have no repeated bytes
                        value[name] = item.replace("+", "-").replace("/", "_")


@cache
def _checked_fields(descriptor: Any) -> dict[str, FieldDescriptor]:
    """Return a message's fields that need a check, by both names that JSON may use."""
    return {
        name: field
        for field in descriptor.fields
        if field.message_type or field.enum_type or field.type == FieldDescriptor.TYPE_BYTES
        for name in (field.name, field.json_name)
    }


def _check_base64(text: str) -> None:
    valid = BASE64.match(text)
    end = 0 if valid is None else valid.end()
    if end < len(text):
        raise ValueError(f"illegal base64 data at input byte {end}")


def _check_enum(text: str, enum: EnumDescriptor) -> None:
    if text not in enum.values_by_name and not text.lstrip("-").isdecimal():
        package, _, name = enum.full_name.partition(".")
        raise ValueError(f'unknown value "{text}" for enum {package}.{name.replace(".", "_")}')
