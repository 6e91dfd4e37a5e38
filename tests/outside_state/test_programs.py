"""A sample of the generated programs. ``python -m tests.outside_state`` runs all of them."""

import subprocess
import sys

import pytest

from tests.outside_state import libraries
from tests.outside_state.programs import all_programs
from tests.outside_state.runs import run

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

LOSING = [
    ("checkout", "helper class: attribute", "list"),
    ("checkout", "class: self, with a reset", "object"),
    ("checkout", "class: name", "object in dict"),
    ("checkout", "class: own dump_state", "number"),
    ("checkout", "module: closure", "decimal"),
    ("checkout", "module: among many", "list"),
    ("site-packages", "class: self", "helper's object"),
    ("site-packages", "helper class: other module", "nested"),
    ("pyc", "class: self", "queue"),
    ("cython", "class: name", "list"),
    ("cython", "helper class: attribute", "number"),
    ("cython", "module: function", "queue"),
    ("cython", "module: closure", "number"),
]
OTHERS = [
    ("site-packages", "instance: self", "records"),
    ("pyc", "instance: self", "records"),
    ("checkout", "constants", ""),
    ("checkout", "memo", ""),
    ("checkout", "registry", ""),
    ("site-packages", "django", ""),
    ("pyc", "enum", ""),
    ("pyc", "functools", ""),
]


def test_no_program_loses_data_silently_and_the_harmless_ones_roll_out(tmp_path):
    done = run(tmp_path, [each for each in all_programs() if each[1:] in LOSING + OTHERS])
    assert done.failures == []
    assert {each[1:] for each in done.losses} == set(LOSING)


def test_programs_with_libraries_get_only_true_warnings_that_can_be_silenced():
    names = [name for name in libraries.PROGRAMS if not name.startswith("numpy")]
    subprocess.run([sys.executable, "-m", libraries.__name__, *names], check=True)
