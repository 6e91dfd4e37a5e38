"""Exit statuses and error messages of the ``kvstore`` command."""

from __future__ import annotations

from typing import Final

from consensus.runtime.logoutput import print_error

EXIT_FAILED: Final = 1
EXIT_USAGE: Final = 2


def print_failure(text: str) -> None:
    """Print an error message."""
    print_error(f"kvstore: {text}")
