"""The parts of an argument that change with each call."""

from __future__ import annotations

import random
import re
import string
import uuid
from typing import Final

PLACEHOLDER: Final = re.compile(r"\{(n|client|uuid|random:[1-9]\d{0,18}|text:\d{1,8})\}")
_SIMILAR: Final = re.compile(r"\{[A-Za-z]+(:[\w .,:-]*)?\}")
_LETTERS: Final = (string.ascii_lowercase * 10)[:256].encode()


def unknown_placeholders(text: str) -> list[str]:
    """Return the parts of a text that look like placeholders, but are not replaced."""
    return [found[0] for found in _SIMILAR.finditer(text) if not PLACEHOLDER.fullmatch(found[0])]


def expand(text: str, client: int, number: int) -> str:
    """Return the text of an argument for the call with this number."""

    def replacement(found: re.Match[str]) -> str:
        name, _, size = found[1].partition(":")
        match name:
            case "n":
                return str(number)
            case "client":
                return str(client)
            case "uuid":
                return str(uuid.uuid4())
            case "random":
                return str(random.randrange(int(size)))
            case _:  # the capital letter excludes JSON's words, such as null
                return random.randbytes(int(size)).translate(_LETTERS).decode().capitalize()

    return PLACEHOLDER.sub(replacement, text)
