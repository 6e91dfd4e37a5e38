"""Values that JSON has, which are written without tags."""

from __future__ import annotations

import functools
import gc
import json
import marshal
import math
from collections.abc import Callable
from typing import Any, Final

from consensus.codec.pieces import is_large, joined_text, no_garbage_collection
from consensus.runtime import fast_paths

SCALARS: Final = frozenset({bool, int, float, str, type(None)})
JSON_BASES: Final = (dict, list, str, int, float, type(None))
LARGE_CHARACTERS: Final = fast_paths.limit(64 * 1024, off=fast_paths.NEVER, large=100)
"""From this length on, a text is worth preparations that make its parsing faster."""

ENCODER: Final = json.JSONEncoder(separators=(",", ":"))
dumps_json: Final = ENCODER.encode

_DECODER: Final = json.JSONDecoder()
_WORDS: Final = {None: "null", True: "true", False: "false"}


def acyclic_dumper(encoder: json.JSONEncoder) -> Callable[[Any], str]:
    """Return ``encoder.encode`` for values that cannot contain themselves, as one line of ASCII.

    That method creates an inner encoder for each value, which takes longer than writing a short
    list. Without the search for cycles, the inner encoder has no state, so threads can share it.
    """
    create = getattr(json.encoder, "c_make_encoder", None)
    if create is None:
        return encoder.encode
    quote = json.encoder.encode_basestring_ascii
    separators = encoder.key_separator, encoder.item_separator
    options = encoder.sort_keys, encoder.skipkeys, encoder.allow_nan
    pieces_of = create(None, encoder.default, quote, None, *separators, *options)
    return lambda value: "".join(pieces_of(value, 0))


dumps_acyclic: Final = acyclic_dumper(ENCODER)


def dumps_scalar(value: Any) -> str:
    """Return the same as ``dumps_json``, which creates an encoder for each number."""
    kind = type(value)
    if kind is int or (kind is float and math.isfinite(value)):
        return repr(value)
    return _WORDS[value] if kind is bool or value is None else dumps_json(value)


def loads_json(text: str, decoder: json.JSONDecoder = _DECODER) -> Any:
    """Return the same as ``decoder.decode``, which searches each text for whitespace twice."""
    try:
        value, end = decoder.scan_once(text, 0)  # type: ignore[attr-defined]
        if end == len(text) or not text[end:].strip(" \t\n\r"):
            return value
    except StopIteration:
        pass
    return decoder.decode(text)  # skips leading whitespace, or raises the error


def plain_text(value: Any, exact: bool = True) -> str | None:
    """Return the text of a value if it is JSON without tags. Faster than ``tagged_text``.

    Without ``exact``, instances of subclasses of JSON's types count as JSON too.
    """
    try:
        if _is_small_json(value, 2):
            return dumps_acyclic(value)
        if type(value) in (list, dict) and is_large(value):
            return joined_text(value, ENCODER, functools.partial(_plain_piece, exact=exact))
        return _plain_piece(value, exact)
    except TypeError, ValueError, RecursionError:
        return None


def _plain_piece(value: Any, exact: bool) -> str:
    text = dumps_json(value)  # first: marshal takes exponential time for nested sets
    # NaN and a pair of surrogates are the only scalars that do not equal what JSON makes of them.
    if "NaN" not in text and "\\ud" not in text and has_json_types(value):
        return text
    if exact:
        marshal.dumps(value)  # refuses instances of subclasses
    with no_garbage_collection():
        if json.loads(text) != value:
            raise TypeError("JSON changes the value")
    return text


def has_json_types(value: Any) -> bool:
    """Return whether a value, which must not contain itself, consists of exactly JSON's types."""
    layer = [value]
    while not (kinds := set(map(type, layer))) <= SCALARS:
        if not kinds - SCALARS <= {list, dict}:
            return False
        if dict in kinds and any(
            type(key) is not str for each in layer if type(each) is dict for key in each
        ):
            return False
        layer = gc.get_referents(*layer)
    return True


def _is_small_json(value: Any, depth: int) -> bool:
    """Return whether a value is a short list or object of JSON's types, as most arguments are."""
    kind = type(value)
    if not issubclass(kind, JSON_BASES) and (kind is tuple or not issubclass(kind, tuple)):
        # The caller need not try to encode it. A subclass of tuple could equal the decoded list.
        raise TypeError("JSON changes the value")
    if (kind is not list and kind is not dict) or len(value) > 16:
        return False
    if kind is dict:
        for key in value:
            if type(key) is not str:
                return False
        value = value.values()
    for item in value:
        if type(item) not in SCALARS and not (depth and _is_small_json(item, depth - 1)):
            return False
    return True
