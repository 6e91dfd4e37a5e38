"""The key ``unique`` in the description of a program.

The sample is a backup of ``users(["email"])`` after one call of ``add``. The group has not
activated 0.13 yet.
"""

from pathlib import Path

import pytest

from consensus import MethodMachine, Table, check_release, command
from tests.upgrade.outputs import output_of
from tests.upgrade.releases import RELEASE_0_12, released

SAMPLE = Path(__file__).parents[1] / "stored" / "program-unique-1.backup"
PROGRAM = """
import sys, consensus
class Users(consensus.MethodMachine, label="two"):
    def __init__(self):
        self.users = consensus.Table()
print([each.severity for each in consensus.check_release(Users(), sys.argv[1])])
"""


def users(unique):
    class Users(MethodMachine, label="one"):
        def __init__(self):
            self.users = Table(unique=unique)

        @command
        def add(self):
            self.users[1] = {"email": "ann"}

    return Users


def test_the_recorded_constraints_are_compared():
    assert check_release(users(["email"])(), SAMPLE) == []
    (finding,) = check_release(users([])(), SAMPLE)
    assert "unique constraint users(email)" in finding


@pytest.mark.slow
def test_the_previous_release_reads_the_description():
    assert output_of(released(RELEASE_0_12), "-c", PROGRAM, SAMPLE).strip() == "['warning']"
