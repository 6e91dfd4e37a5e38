"""Reads what a program has written to a terminal."""

from __future__ import annotations

import contextlib


def read_all(descriptor):
    """Return what a terminal has received, once its other end is closed."""
    received = b""
    with open(descriptor, "rb", 0) as terminal, contextlib.suppress(OSError):
        while data := terminal.read(65536):
            received += data
    return received.decode().replace("\r\n", "\n")
