"""Keys as paths."""

from __future__ import annotations

import posixpath
from typing import Final

ROOT: Final = b"/"


def normalized(key: bytes) -> bytes:
    """Return a key as an absolute path without a trailing slash."""
    # Some releases of Python cut a path at a zero byte, for which a character above 255 stands in.
    text = key.decode("latin-1").lstrip("/").replace("\0", "\u0100")
    return posixpath.normpath("/" + text).replace("\u0100", "\0").encode("latin-1")


def to_text(data: bytes) -> str:
    """Return a key or value as text."""
    return data.decode("utf-8", "replace")


def marker(directory: bytes) -> bytes:
    """Return the marker of a directory, which is also the prefix of its keys."""
    return directory if directory.endswith(b"/") else directory + b"/"


def range_end(directory: bytes) -> bytes:
    """Return the first key after those of a directory."""
    return marker(directory)[:-1] + b"0"


def ancestors(key: bytes) -> list[bytes]:
    """Return the parent directories of a key, without the root."""
    return [key[:at] for at in range(1, len(key)) if key[at] == ROOT[0]]


def is_hidden(key: bytes, directory: bytes) -> bool:
    """Return whether a name on the way from a directory to its key begins with an underscore."""
    return b"/_" in key[len(marker(directory)) - 1 :]
