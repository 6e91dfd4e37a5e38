"""Builds the C programs of this directory."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import click


def compiled(name: str) -> Path:
    """Return the program for NAME.c, after building it if the source is newer."""
    source = Path(__file__).resolve().with_name(f"{name}.c")
    program = source.parent.parent / ".setup" / name
    if not program.exists() or program.stat().st_mtime < source.stat().st_mtime:
        program.parent.mkdir(exist_ok=True)
        built = program.with_suffix(f".{os.getpid()}")
        try:
            subprocess.run(["cc", "-O2", "-o", built, source], check=True)
        except (OSError, subprocess.CalledProcessError) as error:
            raise click.ClickException(f"delays need Linux and a C compiler: {error}") from None
        built.replace(program)
    return program
