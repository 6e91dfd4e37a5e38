"""Errors with etcdctl's messages and exit codes."""

from __future__ import annotations

from typing import Final

EXIT_ERROR: Final = 1
EXIT_BAD_CONNECTION: Final = 2
EXIT_INVALID_INPUT: Final = 3
EXIT_BAD_FEATURE: Final = 4
EXIT_INTERRUPTED: Final = 5
EXIT_BAD_ARGUMENTS: Final = 128
EXIT_SIGNAL: Final = 255
"""A signal has ended the program of ``lock``."""


class Failure(Exception):
    """A failed command: a message for standard error, and the exit code.

    ``lead`` is printed before the message.
    """

    lead = "Error: "

    def __init__(self, message: str, status: int = EXIT_ERROR) -> None:
        super().__init__(message)
        self.status = status


class BadArguments(Failure):
    """Wrong arguments; the message says how to write them."""

    def __init__(self, message: str) -> None:
        super().__init__(message, EXIT_BAD_ARGUMENTS)
