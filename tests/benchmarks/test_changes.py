"""The benchmarks of changed records and of garbage collection."""

import re

import pytest

from tests.benchmarks.running import output_of

pytestmark = pytest.mark.slow


def test_each_change_has_a_cost():
    output = output_of(
        "benchmarks.changes", "--kind=dataclass", "--rows=5", "--rounds=1", "--markdown"
    )
    assert len(re.findall(r"\| [1-9]\d* \|", output)) == 9


def test_both_thresholds_are_measured():
    output = output_of("benchmarks.garbage", "--rows=5", "--callers=2", "--turns=1", "--markdown")
    assert len(re.findall(r"\| 2 \| [\d,]+ \| [\d.]+ \| [\d.]+ \|", output)) == 2
