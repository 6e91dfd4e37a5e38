"""The description of a program in a stored backup stays readable."""

from dataclasses import make_dataclass
from pathlib import Path

import pytest

from consensus import MethodMachine, command
from consensus.errors import IncompatibleProgram
from consensus.testing import check_release

SAMPLES = [Path(__file__).parent / "stored" / f"program-{number}.backup" for number in (1, 2)]
"""Of ``people("mail")``, after ``add("ann@example.org")``. Only the second has ``parts``."""

pytestmark = pytest.mark.parametrize("sample", SAMPLES, ids=lambda path: path.stem)


def people(field):
    class People(MethodMachine):
        Person = make_dataclass("Person", [(field, str, "")])

        def __init__(self):
            self.people = []

        @command
        def add(self, address: str):
            self.people.append(self.Person(address))

    return People()


def test_the_described_program_is_accepted(sample):
    assert check_release(people("mail"), sample) == []


def test_the_description_shows_a_renamed_field(sample):
    with pytest.raises(IncompatibleProgram, match="Person had mail, and now has email"):
        check_release(people("email"), sample)


def test_the_description_shows_a_changed_command(sample):
    class People(type(people("mail"))):
        @command
        def add(self, address: str):
            self.people.append(self.Person(address.lower()))

    (warning,) = check_release(People(), sample)
    assert "the code of the command People.add has changed" in warning
