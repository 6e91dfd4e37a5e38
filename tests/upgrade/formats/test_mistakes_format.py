"""The key ``mistakes`` in the description of a program.

The sample is a backup of ``Clock`` with ``ONCE`` under the label "one", after one call of ``tick``.
The group has not activated 0.13 yet.
"""

import importlib
import sys
from pathlib import Path

import pytest

from consensus import IncompatibleProgram, check_release
from tests.upgrade.outputs import output_of
from tests.upgrade.releases import RELEASE_0_12, released

SAMPLE = Path(__file__).parents[1] / "stored" / "program-mistakes-1.backup"
SOURCE = """
import time
from consensus import MethodMachine, command

class Clock(MethodMachine, label="{}"):
    @command
    def tick(self):
        {}
"""
ONCE, TWICE = "time.time()", "time.time()\n        time.time()"


@pytest.fixture
def check(tmp_path, monkeypatch):
    def check(body):
        (tmp_path / "ticking.py").write_text(SOURCE.format("two", body))
        return check_release(importlib.import_module("ticking").Clock(), SAMPLE)

    monkeypatch.syspath_prepend(tmp_path)
    yield check
    del sys.modules["ticking"]


def test_a_recorded_mistake_is_only_a_warning(check):
    assert [each.code for each in check(f"return {ONCE}")] == ["broken-rule"]


def test_a_further_mistake_is_rejected(check):
    with pytest.raises(IncompatibleProgram, match="calls time"):
        check(TWICE)


@pytest.mark.slow
def test_the_previous_release_reads_the_description(tmp_path):
    (tmp_path / "ticking.py").write_text(SOURCE.format("two", ONCE))
    program = (
        "import sys; sys.path.append(sys.argv[1]); import consensus, ticking\n"
        "print(consensus.check_release(ticking.Clock(), sys.argv[2]))"
    )
    assert output_of(released(RELEASE_0_12), "-c", program, tmp_path, SAMPLE).strip() == "[]"
