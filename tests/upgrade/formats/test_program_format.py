"""The description of a program in a stored backup stays readable."""

from dataclasses import make_dataclass
from pathlib import Path

import pytest

from consensus import MethodMachine, command, query
from consensus.errors import IncompatibleProgram
from consensus.testing import check_release

SAMPLES = [
    Path(__file__).parents[1] / "stored" / f"program-{number}.backup" for number in (1, 2, 3)
]
"""Of ``people("mail")``, after ``add("ann@example.org")``. The first has no ``parts``.
The third is of ``with_query``, and only it has ``queries`` and ``further_parts``."""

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


def with_query(machine):
    class People(type(machine)):
        @query
        def count(self) -> int:
            return len(self.people)

    return People()


def test_the_described_program_is_accepted(sample):
    assert check_release(with_query(people("mail")), sample) == []


def test_the_description_shows_a_renamed_field(sample):
    with pytest.raises(IncompatibleProgram, match="Person had mail, and now has email"):
        check_release(people("email"), sample)


def test_a_description_with_queries_shows_a_removed_query(sample):
    warnings = " ".join(check_release(people("mail"), sample))
    assert ("People.count is gone" in warnings) == (sample.stem == "program-3")


def test_the_description_shows_a_changed_command(sample):
    class People(type(people("mail"))):
        @command
        def add(self, address: str):
            self.people.append(self.Person(address.lower()))

    (warning,) = check_release(with_query(People()), sample)
    assert "the code of the command People.add has changed" in warning
