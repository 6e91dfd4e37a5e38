"""The problems that a running member keeps."""

from consensus.group.checks.problems import Problems
from consensus.group.descriptions.findings import Change
from consensus.problems import HOW_TO_DEPLOY


def test_a_changed_program_has_only_the_remedy_of_its_change():
    change = Change("Order.total has another type", "Accept both types")
    problems = Problems()
    problems.warn("class", {change: change.text})
    (problem,) = problems.texts()
    assert problem.text == str(change)
    assert (problem.cause, problem.remedy) == (change.text, f"Accept both types. {HOW_TO_DEPLOY}")
