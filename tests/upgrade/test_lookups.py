"""Before the activation of release 0.8, commands with lookups have the results of release 0.7."""

import pytest

from tests.upgrade.outputs import output_of
from tests.upgrade.releases import PRESENT, RELEASE_0_7, released


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_seeded_commands_have_equal_results_errors_and_hashes():
    arguments = "-m", "tests.upgrade.lookups_program", "1500"
    expected = output_of(released(RELEASE_0_7), *arguments)
    found = output_of(PRESENT, *arguments)
    for line, expected_line in zip(found.splitlines(), expected.splitlines(), strict=True):
        assert line == expected_line
    for case in "has no field", "Convert the value", "not reversible", "not a cursor", "method ran":
        assert case in found
