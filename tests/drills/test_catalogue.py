"""Each piece of advice has a drill, or a stated reason against one.

A drill stores acknowledged data and causes the problem. It then asserts the advice and follows it,
and ends with one healthy group that has the data. Its mark ``drill`` names a problem's code,
``PAGE.md#anchor`` for a numbered procedure, or ``refusal: PHRASE`` for an error at a start.
"""

import ast
import functools
import re

from consensus.problems import Code
from tests.drills.manual import ROOT, sections

REFUSAL = "refusal: "

REASONS = {
    "other": "the text and its advice are from a user's machine or from another release",
    "not-ready": "the advice is to wait, or to follow that of another problem",
    "task-failing": "the advice is to read the log; the member restarts the task by itself",
    "slots-missing": "only release 0.1.0 has lost such data, and no command returns them",
    "CHAOS.md#test-another-system": "these are steps for writing a test",
    "SQLITE.md#sqlite-versions-and-upgrades": "it needs two builds of SQLite for one Python",
    "UPGRADING.md#move-to-python-315": "it needs a Python that this release does not support",
}


@functools.cache
def drilled():
    """Return the arguments of all marks. Reading the files also finds the deselected tests."""
    names = set()
    for path in (ROOT / "tests").rglob("test_*.py"):
        source = path.read_text(encoding="utf-8")
        if "mark.drill(" not in source:
            continue
        for node in ast.walk(ast.parse(source)):
            match node:
                case ast.Call(ast.Attribute(ast.Attribute(attr="mark"), "drill"), arguments):
                    names.update(map(ast.literal_eval, arguments))
    return names


def test_each_code_and_each_numbered_procedure_has_a_drill_or_a_reason():
    procedures = {name for name, text in sections().items() if "\n1. " in text}
    assert sorted({*map(str, Code), *procedures} - drilled() - REASONS.keys()) == []


def test_each_refusal_at_a_start_has_a_drill():
    table = sections()["TROUBLESHOOTING.md#a-member-does-not-start"]
    _, *errors = re.findall(r"^\| (.*?) \|", table, re.MULTILINE)
    phrases = [name.removeprefix(REFUSAL) for name in drilled() if name.startswith(REFUSAL)]
    assert [error for error in errors if not any(phrase in error for phrase in phrases)] == []


def test_marks_and_reasons_name_existing_advice():
    names = {name for name in (*drilled(), *REASONS) if not name.startswith(REFUSAL)}
    assert sorted(names - {*map(str, Code), *sections()}) == []
    assert sorted(drilled() & REASONS.keys()) == []
