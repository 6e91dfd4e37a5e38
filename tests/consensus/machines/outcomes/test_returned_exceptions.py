"""An exception in a result keeps its slots."""

from consensus import MethodMachine, query
from consensus.testing import ReplicaGroup


class BadLine(ValueError):
    __slots__ = ("number",)


class Importer(MethodMachine):
    @query
    def validate(self):
        error = BadLine("empty")
        error.number = 7
        return [error]


def test_a_copied_result_has_the_slots():
    assert Importer().query(Importer.encode("validate"))[0].number == 7


def test_a_query_returns_the_slots_before_the_first_command_of_its_group():
    with ReplicaGroup(Importer, size=1) as group:
        assert group.proxy(Importer).validate()[0].number == 7
