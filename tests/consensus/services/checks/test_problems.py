"""The problems that a running member keeps."""

from consensus.problems.codes import HOW_TO_DEPLOY
from consensus.services.checks.problems import Problems
from consensus.services.descriptions.findings import Change


def test_a_changed_program_has_only_the_remedy_of_its_change():
    change = Change("Order.total has another type", "Accept both types")
    problems = Problems()
    problems.warn("class", {change: change.text})
    (problem,) = problems.texts()
    assert problem.text == str(change)
    assert (problem.cause, problem.remedy) == (change.text, f"Accept both types. {HOW_TO_DEPLOY}")
