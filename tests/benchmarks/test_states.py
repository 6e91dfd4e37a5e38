"""The benchmark of large states runs."""

import pytest

from benchmarks.library.states import MEASUREMENTS


@pytest.mark.slow
@pytest.mark.parametrize("name", MEASUREMENTS)
def test_each_measurement_has_figures(name: str) -> None:
    figures = MEASUREMENTS[name][0](50)
    assert len(figures) >= 2
    assert max(figures.values()) > 0
