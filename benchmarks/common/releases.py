"""Measurements next to another release of Raftyard."""

from __future__ import annotations

from collections.abc import Sequence
from operator import truediv
from pathlib import Path
from statistics import median
from typing import Final

import click

from benchmarks.common.machine import ROOT

RATIO_NOTE: Final = ". In parentheses: this release ÷ the other release, so lower is better"


def _trees(context: click.Context, parameter: click.Parameter, other: Path | None) -> list[Path]:
    if other and not (other / "consensus").is_dir():
        raise click.BadParameter(f"{other} has no package consensus")
    if other and (other / "benchmarks").exists():
        raise click.BadParameter(f"{other} must not have its own benchmarks, only the packages")
    return [ROOT, other] if other else [ROOT]


against_option = click.option(
    "--against",
    "trees",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    callback=_trees,
    help="A directory with the packages of another release.",
)
"""Gives the working directories of the members, which come first on Python's path."""


def with_ratio(form: str, ours: Sequence[float], theirs: Sequence[float] = ()) -> str:
    """Return the median of our samples, and the median of their ratios within each turn."""
    ratio = f" ({median(map(truediv, ours, theirs)):.2f})" if theirs else ""
    return form.format(median(ours)) + ratio
