"""Adds a delay to each sync of any program, as a network disk does. See ``slowsync.c``."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import Final

import click

SOURCE: Final = Path(__file__).resolve().with_suffix(".c")
PROGRAM: Final = SOURCE.parent.parent / ".setup" / "slowsync"


def sync_delay_prefix(delay_ms: float) -> tuple[str, ...]:
    """Return the words to put before a command; none for a delay of 0."""
    if not delay_ms:
        return ()
    if not PROGRAM.exists() or PROGRAM.stat().st_mtime < SOURCE.stat().st_mtime:
        _build()
    return str(PROGRAM), str(round(delay_ms * 1000))


def _build() -> None:
    PROGRAM.parent.mkdir(exist_ok=True)
    built = PROGRAM.with_suffix(f".{os.getpid()}")
    try:
        subprocess.run(["cc", "-O2", "-o", built, SOURCE], check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        raise click.ClickException(f"sync delays need Linux and a C compiler: {error}") from None
    built.replace(PROGRAM)
