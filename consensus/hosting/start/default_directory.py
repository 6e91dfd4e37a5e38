"""Keeps a member on a real host from creating its default data directory.

That directory is in the working directory. If cron, systemd or the folder of a new release starts
the member elsewhere, it would find no data, and a group of one would answer from an empty state.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from consensus.errors import ConfigError
from consensus.hosting.start.wildcards import is_loopback
from consensus.runtime.system.file_errors import directory_errors


def check_default_directory(directory: Path, addresses: Iterable[str | None]) -> None:
    """Raise ``ConfigError`` unless the directory exists, or all given addresses are on loopback."""
    with directory_errors(directory):
        if directory.exists() or all(map(is_loopback, filter(None, addresses))):
            return
    raise ConfigError(
        f"beyond loopback, a member needs a named data directory, and {directory.absolute()} does "
        "not exist: pass an absolute path as directory= (--data-dir). If this member has run "
        "before, name the directory that has its data"
    )
