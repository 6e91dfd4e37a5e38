"""The JSON arguments of a request. As in the gateway, bytes are base64 and IDs are strings."""

from __future__ import annotations

import base64
import json
from collections.abc import Callable
from typing import Any, Final

from kvstore.rpc.jsonmessages import bad_request

Json = dict[str, Any]
KeyRange = tuple[bytes, bytes]
"""``key`` and ``range_end`` of a Range request."""

INT64: Final = range(-(2**63), 2**63)
UINT64: Final = range(2**64)


def encode(data: bytes) -> str:
    """Return bytes as base64."""
    return base64.b64encode(data).decode()


def _decode(text: str) -> bytes:
    return base64.b64decode(text, validate=True)


class Arguments:
    """A JSON object. Missing fields are empty or zero; invalid ones raise ``EtcdError``."""

    def __init__(self, body: bytes) -> None:
        try:
            self._fields = json.loads(body)
        except (ValueError, RecursionError) as error:
            raise bad_request(f"the request's body is not JSON: {error}") from None
        if not isinstance(self._fields, dict):
            raise bad_request("the request's body is not a JSON object")

    def flag(self, name: str) -> bool:
        """Return whether a field is true."""
        return self._fields.get(name) is True

    def data(self, name: str) -> bytes:
        """Return a field of bytes."""
        return self._convert(name, "", _decode, "base64")

    def number(self, name: str, allowed: range = INT64) -> int:
        """Return an integer field."""
        number = self._convert(name, 0, lambda value: int(str(value)), "a whole number")
        if number not in allowed:
            raise bad_request(f"{name}: {number} is out of range")
        return number

    def ranges(self) -> list[KeyRange]:
        """Return the field "ranges" in key order."""
        return self._convert(
            "ranges",
            [],
            lambda pairs: sorted((_decode(start), _decode(end)) for start, end in pairs),
            "pairs of key and range end in base64",
        )

    def _convert[T](
        self, name: str, default: object, convert: Callable[[Any], T], expected: str
    ) -> T:
        try:
            return convert(self._fields.get(name, default))
        except TypeError, ValueError:
            raise bad_request(f"{name}: expected {expected}") from None
