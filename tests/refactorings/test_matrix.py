"""A sample of the matrix. ``python -m tests.refactorings`` runs all cells."""

import pytest

from tests.refactorings.matrix import CELLS, run
from tests.upgrade.releases import present_commit

SAMPLE_STEP = 13
"""It has no common divisor with the number of deployments, so the sample has each of them."""
SAMPLE = CELLS[int(present_commit(), 16) % SAMPLE_STEP :: SAMPLE_STEP]
"""Each commit has another sample, of which the gate runs a quarter."""


@pytest.mark.slow
@pytest.mark.parametrize("cell", SAMPLE, ids=str)
def test_stored_values_keep_their_meaning_or_the_start_is_refused(cell):
    run(cell)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "records"),
    [
        ("add a field to records that commands copy", "pydantic"),
        ("remove a field that no command names", "dataclass"),
        ("change a constant", "dataclass"),
    ],
)
def test_a_change_that_splits_a_rolling_restart_gets_a_warning_and_can_be_switched(change, records):
    cells = {str(cell): cell for cell in CELLS}
    assert run(cells[f"{change} / row / rolling / {records}"]).name == "split"
    assert run(cells[f"{change} / row / switch / {records}"]).name == "kept"


@pytest.mark.slow
def test_timers_with_a_record_stay_equal_when_the_record_gains_a_field():
    (cell,) = (cell for cell in CELLS if str(cell) == "add a field / timer call / rolling / attrs")
    assert run(cell).name == "kept"
