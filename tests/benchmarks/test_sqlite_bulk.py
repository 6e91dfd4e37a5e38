"""The benchmark of bulk SQL runs every load on every installed system."""

import pytest

from benchmarks.library.sqlite.bulk import LOADS
from tests.benchmarks.running import output_of
from tests.upgrade.releases import previous_release


@pytest.mark.slow
def test_each_load_has_two_sizes_and_a_ratio_to_the_previous_release():
    options = "--rounds=1", "--scale=0.01", "--markdown", f"--against={previous_release().tree}"
    lines = output_of("benchmarks.sqlite.bulk", *options).splitlines()
    _, _, *rows = (line.strip("| ").split(" | ") for line in lines if line.startswith("|"))
    assert [row[0] for row in rows] == [title for title, _ in LOADS.values() for _ in "ab"]
    assert all(float(row[-1]) > 0 for row in rows)
