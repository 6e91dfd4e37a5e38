"""The comparison of modules around a command reports data, and not the caches of Python."""

import functools

from consensus import MethodMachine, command
from consensus.services.checks.unstored import UnstoredVariables

SEEN = []


@functools.singledispatch
def note(value):
    SEEN.append(value)


class Notes(MethodMachine):
    @command
    def add(self):
        note(1)


def test_the_cache_of_a_generic_function_is_no_variable():
    variables = UnstoredVariables(notes := Notes(), ["add"], [])
    with variables.around_command():
        notes.add()
    assert [each.label for each in variables.newly_changed()] == [f"{__name__}.SEEN"]
