"""The description of a program in a stored backup stays readable."""

from dataclasses import make_dataclass
from pathlib import Path

import pytest

from consensus import MethodMachine, command
from consensus.errors import IncompatibleProgram
from consensus.testing import check_release

SAMPLE = Path(__file__).parent / "stored" / "program-1.backup"
"""Of ``people("mail")``, after ``add("ann@example.org")``."""


def people(field):
    class People(MethodMachine):
        Person = make_dataclass("Person", [(field, str, "")])

        def __init__(self):
            self.people = []

        @command
        def add(self, address: str):
            self.people.append(self.Person(address))

    return People()


def test_the_described_program_is_accepted():
    assert check_release(people("mail"), SAMPLE) == []


def test_the_description_shows_a_renamed_field():
    with pytest.raises(IncompatibleProgram, match="Person had mail, and now has email"):
        check_release(people("email"), SAMPLE)
