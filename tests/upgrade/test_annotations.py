"""Classes behind aliases, and the order of fields, change no result before the activation."""

import pytest

from tests.upgrade.outputs import output_of
from tests.upgrade.releases import PRESENT, RELEASE_0_6, released


def lines_of(release, active):
    return output_of(release, "-m", "tests.upgrade.annotations_program", active).splitlines()


@pytest.mark.slow
def test_commands_have_the_results_of_the_active_release():
    before = lines_of(released(RELEASE_0_6), "6")
    assert "does not know the class Cash" in before[0]
    assert lines_of(PRESENT, "6") == before
    assert lines_of(PRESENT, "7")[:5] == [
        "None",
        "None",
        '{"fax":"","email":""}',
        "not checked",
        "None",
    ]
