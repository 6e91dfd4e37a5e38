"""The benchmark of ``consensus.syncobj`` runs on real processes."""

from __future__ import annotations

import argparse
from pathlib import Path

import pytest

from benchmarks.library.syncobj import measure


@pytest.mark.slow
def test_all_figures_are_measured(tmp_path: Path) -> None:
    options = argparse.Namespace(seconds=0.2, outstanding=[10], password=None)
    figures = measure("consensus.syncobj", str(tmp_path), options)
    assert len(figures) == 4
    assert all(value > 0 for value in figures.values())
