"""A sample of the verdicts. ``python -m tests.refactorings verdict`` runs all cells."""

import pytest

from tests.refactorings.verdicts import CELLS, run
from tests.upgrade.releases import present_commit

SAMPLE_STEP = 37
"""It is odd, so the sample has both directions."""
SAMPLE = CELLS[int(present_commit(), 16) % SAMPLE_STEP :: SAMPLE_STEP]


@pytest.mark.slow
@pytest.mark.parametrize("cell", SAMPLE, ids=str)
def test_all_entry_points_agree_and_the_group_keeps_serving(cell):
    run(cell)
