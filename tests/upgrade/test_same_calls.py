"""Calls and timers are logged, stored and rejected exactly as in the previous release."""

import pytest

from consensus.runtime import fast_paths
from tests.upgrade.outputs import output_of
from tests.upgrade.releases import PRESENT, previous_release

pytestmark = pytest.mark.slow

SEEDS = 2000
CASES = [
    *("#7 old 2", '"defaults"', '["types"', ' Model"', "Extra data"),
    *("Countdown cannot be decoded", "must be JSON", "must be list", "given twice"),
]


def output_in(release, mode):
    arguments = "-m", "tests.upgrade.calls_program", "0", str(SEEDS)
    return output_of(release, *arguments, **{fast_paths.VARIABLE: mode})


@pytest.fixture(scope="module")
def expected():
    output = output_in(previous_release(), "usual")
    assert [case for case in CASES if case not in output] == []
    return output


@pytest.mark.parametrize("mode", ["usual", "off", "large"])
def test_seeded_calls_have_equal_bytes_timers_and_errors(expected, mode):
    found = output_in(PRESENT, mode)
    for line, expected_line in zip(found.splitlines(), expected.splitlines(), strict=True):
        assert line == expected_line
