"""The key ``mistakes`` in the description of a program.

The sample is a backup of ``Clock`` with ``ONCE`` under the label "one", after one call of ``tick``.
"""

import importlib
import sys
from pathlib import Path

import pytest

from consensus import IncompatibleProgram, check_release
from tests.upgrade.releases import RELEASE_0_12, output_of, released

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
def test_the_previous_release_reads_the_description():
    program = SOURCE.format("two", ONCE) + (
        f"from consensus import check_release; print(check_release(Clock(), {str(SAMPLE)!r}))"
    )
    assert output_of(released(RELEASE_0_12), "-c", program).strip() == "[]"
