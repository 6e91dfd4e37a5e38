"""The options of a request to /v2/keys, from its query and its form."""

from __future__ import annotations

import asyncio
import re
from typing import Final
from urllib.parse import unquote_to_bytes

from kvstore.v2 import errors
from kvstore.v2.errors import ErrorCode, V2Error
from kvstore.v2.nodes import DEPTH_MAX
from kvstore.v2.paths import normalized, to_text
from kvstore.v2.tree import Expected
from kvstore.v2http.request import Request

PREFIX: Final = b"/v2/keys"
FORM: Final = b"application/x-www-form-urlencoded"
FIELDS_MAX: Final = 100
KEY_BYTES_MAX: Final = 16 * 1024
BOOLEANS: Final = {b"1": True, b"t": True, b"true": True, b"0": False, b"f": False, b"false": False}
SLICE: Final = re.compile(rb".{1,16384}[^%]*", re.DOTALL)
"""The part of a value that one event loop iteration decodes; it does not end within an escape."""


class Options:
    """Checked options; raises ``V2Error`` with etcd's texts."""

    def __init__(self, key: bytes, fields: dict[str, bytes]) -> None:
        self._fields = fields
        self.key = key
        self.value = fields.get("value", b"")
        index = self._number("prevIndex", errors.INDEX_NOT_A_NUMBER)
        self.expected = Expected(fields.get("prevValue"), index)
        self.wait_index = self._number("waitIndex", errors.INDEX_NOT_A_NUMBER)
        self.recursive = self._flag("recursive")
        self.wait = self._flag("wait")
        self.directory = self._flag("dir")
        self.quorum = self._flag("quorum")
        self.stream = self._flag("stream")
        self.refresh = self._flag("refresh")
        self.no_value = self._flag("noValueOnSuccess")
        self._flag("sorted")  # Listings are always sorted.
        self.exists = self._flag("prevExist") if "prevExist" in fields else None
        # An empty ttl is none, and 0 expires as soon as possible.
        has_ttl = fields.get("ttl")
        self.ttl_s = max(self._number("ttl", errors.TTL_NOT_A_NUMBER), 1) if has_ttl else 0
        if self.expected.value == b"":
            raise V2Error(errors.PREV_VALUE_REQUIRED, '"prevValue" cannot be empty')
        if self.refresh and self.value:
            raise V2Error(errors.REFRESH_WITH_VALUE, "A value was provided on a refresh")
        if self.refresh and not has_ttl:
            raise V2Error(errors.REFRESH_WITHOUT_TTL, "No TTL value set")

    def _flag(self, name: str) -> bool:
        flag = BOOLEANS.get(self._fields.get(name, b"0").lower())
        if flag is None:
            raise V2Error(errors.INVALID_FIELD, f'invalid value for "{name}"')
        return flag

    def _number(self, name: str, code: ErrorCode) -> int:
        text = self._fields.get(name, b"0")
        if not text.isdigit() or len(text) > 20 or int(text) >= 2**63:
            raise V2Error(code, f'invalid value for "{name}"')
        return int(text)


async def read_options(request: Request) -> Options:
    """Return the options of a request; its form takes precedence over its query."""
    key = normalized(request.path.removeprefix(PREFIX))
    if len(key) > KEY_BYTES_MAX or key.count(b"/") > DEPTH_MAX:
        cause = f"a key may have {KEY_BYTES_MAX} bytes and {DEPTH_MAX} levels"
        raise V2Error(errors.INVALID_FIELD, cause)
    body = await request.body()
    if body and not request.metadata.get(b"content-type", FORM).lower().startswith(FORM):
        raise V2Error(errors.INVALID_FORM, f"the content type must be {FORM.decode()}")
    pairs = (body + b"&" + request.query).replace(b"+", b" ").split(b"&", FIELDS_MAX)
    if len(pairs) > FIELDS_MAX:
        raise V2Error(errors.INVALID_FORM, f"a request must have less than {FIELDS_MAX} fields")
    fields: dict[str, bytes] = {}
    for pair in pairs:
        name, _, value = pair.partition(b"=")
        fields.setdefault(to_text(name), await _unquote(value))
    options = Options(key, fields)
    if options.wait and request.method != "GET":
        raise V2Error(errors.INVALID_FIELD, '"wait" can only be used with GET requests')
    return options


async def _unquote(value: bytes) -> bytes:
    parts: list[bytes] = []
    for match in SLICE.finditer(value):
        if parts:
            await asyncio.sleep(0)
        parts.append(unquote_to_bytes(match[0]))
    return b"".join(parts)
