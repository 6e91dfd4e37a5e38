"""Calls and timers are logged, stored and rejected exactly as in the previous release."""

import pytest

from tests.upgrade.outputs import output_of
from tests.upgrade.releases import PRESENT, previous_release

pytestmark = pytest.mark.slow

SEEDS = 2000
CASES = [
    *("#7 old 2", '"defaults"', '["types"', ' Model"', "RuntimeWarning", "Extra data"),
    *("Countdown cannot be decoded", "must be JSON", "must be list", "given twice"),
]


@pytest.mark.timeout(300)
def test_seeded_calls_have_equal_bytes_timers_and_errors():
    arguments = "-m", "tests.upgrade.calls_program", "0", str(SEEDS)
    expected = output_of(previous_release(), *arguments)
    assert [case for case in CASES if case not in expected] == []
    found = output_of(PRESENT, *arguments)
    for line, expected_line in zip(found.splitlines(), expected.splitlines(), strict=True):
        assert line == expected_line
