"""The differences between Linux, macOS and Windows. No other package tests the platform.

Each function has the behaviour of Linux, and says what another system does instead. Where Python
shows whether a system call exists, the code tests for that call and not for the system's name.
"""

from __future__ import annotations

import sys
from typing import Final

from consensus.errors import ConfigError

IS_LINUX: Final = sys.platform == "linux"
IS_WINDOWS: Final = sys.platform == "win32"


class UnsupportedSystem(ConfigError, ImportError):
    """A part of Raftyard does not run on this system."""


def require_linux(subject: str) -> None:
    """Raise ``UnsupportedSystem`` on other systems."""
    if not IS_LINUX:
        remedy = "on Windows, use WSL" if IS_WINDOWS else "use a container or a virtual machine"
        raise UnsupportedSystem(f"{subject} needs Linux; {remedy}")


def require_unix(subject: str) -> None:
    """Raise ``UnsupportedSystem`` on Windows."""
    if IS_WINDOWS:
        raise UnsupportedSystem(f"{subject} needs Linux or macOS; on Windows, use WSL")
