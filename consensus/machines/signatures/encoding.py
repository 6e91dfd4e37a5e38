"""Method calls as JSON, as clients send them and as they are logged.

``{"args": {"amount": 5}, "method": "add"}``, with these further keys:

- ``"checked": true``: the call was checked against the machine's class before it was logged. The
  first release ignores this key, and calls that it logged do not have it.
- ``"values"`` instead of ``"args"``: the arguments contain tagged values (see ``values``).
- ``"encode_result": true``: the caller wants the result as text (see ``results.encoded_result``).
  With ``2`` instead of ``true`` it also wants the class and the arguments of an exception.
- ``"defaults"``: the encoded defaults of omitted arguments. A member ignores those of arguments
  that its release of the machine does not have.
- ``"atomic": true``: an exception undoes the command's changes.
- ``"meta"``: the caller's metadata (see ``metadata``). It is not part of the call's identity, so
  ``Call`` omits it. Before 0.10, members drop it from received calls, and ignore it in their log.
"""

from __future__ import annotations

import json
from collections.abc import Hashable, Mapping
from typing import Any, Final

import attrs

from consensus.codec import SCALARS, InvalidValue, ValueCodec, dumps_scalar
from consensus.codec.pieces import (
    LARGE_BYTES,
    decoder_for,
    dumps_in_pieces,
    nests_deeper,
    no_garbage_collection,
)
from consensus.codec.plain import ENCODER, LARGE_CHARACTERS, plain_text
from consensus.errors import InvalidCommand
from consensus.machines.signatures.metadata import METADATA_KEY, around_metadata
from consensus.machines.signatures.prefixes import prefix_of as prefix_of
from consensus.runtime import fast_paths
from consensus.runtime.behaviours import FULL_ARGUMENT_DEPTH
from consensus.runtime.releases import Release

ARGUMENT_DEPTH_MAX: Final = 100
"""Deepest nesting of lists and objects in an argument. Python's own limit depends on the stack of
the caller, which differs between members; this one is far below it."""
CALL_DEPTH_MAX: Final = ARGUMENT_DEPTH_MAX + 2
"""The call and its arguments are two further objects."""
_TOO_DEEP: Final = f"not a call: it nests deeper than {ARGUMENT_DEPTH_MAX} levels"

FORMS_MAX: Final = fast_paths.limit(1000, off=0)
"""So many results of ``split_call`` are cached for the commands or the queries of one machine."""

VERBATIM_CHARACTERS: Final = 64 * 1024
"""From this length on, a call keeps the text of its arguments. Decoding and encoding can change a
value, and the call of a timer is replicated state, so all members need the same limit."""

CHECKED: Final = "checked"

_START: Final = '{"args":{'
_ENCODER: Final = json.JSONEncoder(sort_keys=True, separators=(",", ":"))
_quote: Final = json.encoder.encode_basestring_ascii
_scan: Final = json.JSONDecoder().scan_once  # type: ignore[attr-defined]


@attrs.define(slots=True)
class Call:
    """A method call with the names that the caller used, which may be former ones."""

    method: str
    arguments: dict[str, Any]
    checked: bool = False
    encode_result: bool = False
    tagged_text: str = ""
    """The text of a call with tagged values; ``decode_values`` returns its real arguments."""
    encode_exception: bool = True
    """Only with ``encode_result``."""
    defaults: dict[str, str] | None = None
    atomic: bool = False
    arguments_text: str = ""
    """The encoded arguments with their key, for ``encode``. Decoding sets it for a large call."""
    is_deep: bool = False
    """Whether it uses the last two levels of ``CALL_DEPTH_MAX``. Decoding sets it."""

    def check_depth(self, release: Release) -> None:
        """Raise ``InvalidCommand`` if a release rejects this call for its nesting."""
        if self.is_deep and not FULL_ARGUMENT_DEPTH.applies_in(release):
            raise InvalidCommand(_TOO_DEEP)

    def encode(self, codec: ValueCodec | None) -> bytes:
        """Return the call with the exact types of its arguments; without ``codec`` as JSON.

        Raises:
            TypeError: an argument has an unsupported type.
        """
        text = self.arguments_text or self.encode_arguments(codec)
        if self.checked:
            text += ',"checked":true'
        if self.encode_result:
            text += ',"encode_result":2' if self.encode_exception else ',"encode_result":true'
        if self.defaults:
            items = [f"{_quote(name)}:{_quote(each)}" for name, each in self.defaults.items()]
            text += f',"defaults":{{{",".join(items)}}}'
        if self.atomic:
            text += ',"atomic":true'
        return f'{{{text},"method":{_quote(self.method)}}}'.encode()

    def encode_arguments(self, codec: ValueCodec | None) -> str:
        """Return the value for ``arguments_text``; see ``encode``."""
        if SCALARS.issuperset(map(type, self.arguments.values())):
            try:
                items = [f"{_quote(k)}:{dumps_scalar(each)}" for k, each in self.arguments.items()]
                return f'"args":{{{",".join(items)}}}'
            except ValueError:  # an integer with too many digits for JSON
                return f'"values":{(codec or ValueCodec()).tagged_text(self.arguments)}'
        if codec is None:
            return f'"args":{dumps_in_pieces(self.arguments, ENCODER)}'
        if plain := plain_text(self.arguments, codec.exact):
            return f'"args":{plain}'
        return f'"values":{codec.tagged_text(self.arguments)}'

    def decode_values(self, codec: ValueCodec) -> dict[str, Any]:
        """Return the arguments in ``tagged_text``; raise ``InvalidCommand`` if that fails."""
        try:
            arguments = codec.loads(self.tagged_text)["values"]
        except InvalidValue as error:
            raise InvalidCommand(str(error)) from None
        if type(arguments) is not dict or not codec.are_names(arguments):
            raise InvalidCommand("not a call: 'values' must be an object")
        return arguments


def encode_call(method: str, arguments: Mapping[str, Any], *, checked: bool = False) -> bytes:
    """Encode a call as JSON. Equal calls produce identical bytes in every process.

    Raises:
        TypeError: an argument cannot be encoded as JSON.
    """
    call: dict[str, Any] = {"method": method, "args": dict(arguments)}
    if checked:
        call[CHECKED] = True
    if SCALARS.issuperset(map(type, arguments.values())):
        return _ENCODER.encode(call).encode()
    return dumps_in_pieces(call, _ENCODER).encode()


def call_endings(*methods: str) -> tuple[bytes, ...]:
    """Return the bytes with which the logged calls of these methods end."""
    return tuple(f'"method":{_quote(method)}}}'.encode() for method in methods)


def decode_call(data: bytes) -> Call:
    """Return the call that ``encode_call`` or ``Call.encode`` encoded.

    Raises:
        InvalidCommand: ``data`` is not a call.
    """
    try:
        text = data.decode().strip(" \t\n\r")
        is_deep = len(text) > ARGUMENT_DEPTH_MAX and nests_deeper(data, ARGUMENT_DEPTH_MAX)
        if is_deep and nests_deeper(data, CALL_DEPTH_MAX):
            raise InvalidCommand(_TOO_DEEP)
        call, arguments_text = _parse(text)
        tagged = "args" not in call
        method, arguments = call["method"], call["values" if tagged else "args"]
    except InvalidCommand:
        raise
    except ValueError, KeyError, TypeError, StopIteration:
        raise InvalidCommand("not a call: expected JSON with 'method' and 'args'") from None
    if type(method) is not str or type(arguments) is not dict:
        raise InvalidCommand("not a call: 'method' must be text and 'args' an object")
    checked = call.get(CHECKED) is True
    decoded = Call(method, arguments, checked, "encode_result" in call, text if tagged else "")
    decoded.arguments_text, decoded.is_deep = arguments_text, is_deep
    if len(call) > 2 + checked:
        decoded.encode_exception = call.get("encode_result") == 2
        decoded.atomic = call.get("atomic") is True
        if checked and type(defaults := call.get("defaults")) is dict:
            decoded.defaults = defaults
    return decoded


def split_call(data: bytes) -> tuple[dict[str, Any], Hashable]:
    """Return the arguments of a call without tags, and its form; None for other data.

    Calls of equal form differ only in the values of their arguments, not in their types, and in
    the content of their metadata. A deep call has no form, because it needs ``Call.check_depth``.
    """
    if len(data) > LARGE_BYTES:  # another thread decodes it
        return {}, None
    try:
        text = data.decode()
        if text.startswith(_START) and not (
            len(text) > ARGUMENT_DEPTH_MAX and nests_deeper(data, ARGUMENT_DEPTH_MAX)
        ):
            scan = _scan if len(text) < LARGE_CHARACTERS else _scan_large
            arguments, end = scan(text, len(_START) - 1)
            rest: Any = text[end:]
            if METADATA_KEY in rest:
                rest = around_metadata(rest.encode()) or rest
            return arguments, (rest, *arguments, *map(type, arguments.values()))
    except ValueError, StopIteration:
        pass
    return {}, None


def _scan_large(text: str, start: int) -> Any:
    with no_garbage_collection():
        scan = _scan if len(text) < LARGE_BYTES else vars(decoder_for(text))["scan_once"]
        return scan(text, start)


def _parse(text: str) -> tuple[Any, str]:
    """Return the value of a JSON text, and ``Call.arguments_text`` if the text is large."""
    scan = _scan if len(text) < LARGE_CHARACTERS else _scan_large
    if len(text) >= VERBATIM_CHARACTERS and text.startswith((_START, '{"values":{')):
        arguments, end = scan(text, start := text.index(":") + 1)
        call = json.loads(f'{{"":0{text[end:]}')
        del call[""]
        if "args" not in call and "values" not in call:
            return {text[2 : start - 2]: arguments, **call}, text[1:end]
    call, end = scan(text, 0)  # json.loads takes twice as long
    if end != len(text):
        raise ValueError("extra data")
    return call, ""
