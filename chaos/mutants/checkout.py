"""Access to the tables of known bugs in the tests of a checkout."""

from __future__ import annotations

import importlib
import sys
from pathlib import Path
from types import ModuleType
from typing import Final

import click

MUTANTS_MODULE: Final = "tests.consensus.raft.mutants"
"""The table of known bugs."""


def has_checkout() -> bool:
    """Return whether the tests are in the working directory or beside this package."""
    table = Path(*MUTANTS_MODULE.split(".")).with_suffix(".py")
    return table.exists() or (Path(__file__).parents[2] / table).exists()


def module_of_tests(name: str) -> ModuleType:
    """Import a module from the tests of the checkout in the working directory.

    Raises:
        click.UsageError: the working directory is no checkout, or the tests lack a dependency.
    """
    here = str(Path.cwd())
    if here not in sys.path:
        sys.path.insert(0, here)
    try:
        return importlib.import_module(name)
    except ImportError as error:
        raise click.UsageError(
            f"the table of mutants cannot be read ({error}); run this in a checkout of the "
            "project, with what its tests need"
        ) from error
