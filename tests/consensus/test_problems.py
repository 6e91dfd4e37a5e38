"""A problem is a string with today's text, and has a code, a severity and a remedy."""

from __future__ import annotations

import copy
import json
import pickle
import re
from pathlib import Path

import pytest

from consensus.problems import Code, Problem, Severity, advised

WARNING = Problem(Code.CLOCK_DIFFERS, "the clock is wrong", ["a"])
ERROR = Problem(Code.STATE_DIFFERS, "the state differs")
ADVISED = advised(Code.SWITCH_OPEN, "commands wait", ["b"], remedy="Restart b")


def test_a_problem_equals_its_released_text() -> None:
    assert (WARNING, ERROR) == ("warning: the clock is wrong", "the state differs")
    assert json.dumps([WARNING]) == '["warning: the clock is wrong"]'
    assert ERROR.as_warning() == "warning: the state differs"
    assert WARNING.as_warning() == WARNING


@pytest.mark.parametrize("problem", [WARNING, ERROR, ERROR.as_warning(), ADVISED], ids=str)
def test_a_problem_keeps_its_fields_in_copies(problem: Problem) -> None:
    sent = json.loads(json.dumps(problem.to_json()))
    for each in (
        copy.deepcopy(problem),
        pickle.loads(pickle.dumps(problem)),
        Problem.from_json(sent),
    ):
        assert (each, vars(each)) == (problem, vars(problem))


def test_the_cause_and_the_remedy_of_a_text_are_fields() -> None:
    assert ADVISED.text == "commands wait. Restart b"
    assert (ADVISED.cause, ADVISED.remedy) == ("commands wait", "Restart b.")
    usual = advised(Code.MIGRATION_UNKNOWN, "it is old").as_warning()
    assert usual == "warning: it is old. Deploy a release that has all the applied SQL scripts"
    assert (usual.cause, usual.remedy) == ("it is old", Code.MIGRATION_UNKNOWN.remedy)


def test_a_plain_text_keeps_its_severity() -> None:
    warning, error = Problem.of("warning: a"), Problem.of("b")
    assert (warning, warning.text, warning.severity) == ("warning: a", "a", Severity.WARNING)
    assert (error, error.code, error.severity) == ("b", Code.OTHER, Severity.ERROR)


def test_a_code_of_a_later_release_keeps_its_text_and_severity() -> None:
    problem = Problem.from_json({**WARNING.to_json(), "code": "new"})
    assert (problem, problem.code) == (WARNING, Code.OTHER)


def test_each_code_has_a_remedy_and_is_spelled_as_its_name() -> None:
    for code in Code:
        assert code.remedy.endswith(".")
        assert code.value == code.name.lower().replace("_", "-")


def test_each_code_is_reported_somewhere() -> None:
    root = Path(__file__).parents[2]
    paths = [*root.glob("consensus/**/*.py"), *root.glob("statemachines/**/*.py")]
    used = {name for path in paths for name in re.findall(r"Code\.(\w+)", path.read_text())}
    assert {code.name for code in Code} - used == set()
