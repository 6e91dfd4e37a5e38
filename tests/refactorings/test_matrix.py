"""A sample of the matrix. ``python -m tests.refactorings`` runs all cells."""

import pytest

from tests.refactorings.matrix import CELLS, run

SAMPLE_STEP = 7
"""It has no common divisor with the number of deployments, so the sample has each of them."""


@pytest.mark.slow
@pytest.mark.parametrize("cell", CELLS[::SAMPLE_STEP], ids=str)
def test_stored_values_keep_their_meaning_or_the_start_is_refused(cell):
    run(cell)
