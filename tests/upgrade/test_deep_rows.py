"""A row with references can nest as deep as in the previous release, which may have stored it."""

import pytest

from tests.upgrade.deep_program import CHAINS
from tests.upgrade.outputs import output_of
from tests.upgrade.releases import PRESENT, previous_release


@pytest.mark.slow
def test_deep_shared_and_cyclic_rows_have_equal_texts():
    arguments = "-m", "tests.upgrade.deep_program"
    expected = output_of(previous_release(), *arguments).splitlines()
    assert len(expected) == 2 * len(CHAINS)
    assert output_of(PRESENT, *arguments).splitlines() == expected
