"""A warning says that commands use a variable only if their code shows it."""

import queue
import re
import types

import pytest

from consensus.machines.source.code import constant_names
from tests.consensus.group.checks.test_outside import JOBS, count, warnings_of


@pytest.mark.parametrize(
    ("source", "names"),
    [
        ("getattr(a, 'x')", ["x"]),
        ("getattr(a.f('y')['z'], 'x', dict(b='y')).f('z')", ["x"]),
        ("getattr(getattr(a, b), 'x', getattr(a, 'y'))", ["x", None, "y"]),
        ("(getattr(it, 'x') for it in a)", ["x"]),
        ("getattr(a, b, 'x')", [None]),
        ("getattr(a['x'], b, a)", [None]),
        ("getattr(a, 'x' + b)", [None]),
        ("getattr(a, f'x{b}')", [None]),
        ("getattr(a, 'x'.upper())", [None]),
        ("getattr(a, b or 'x')", [None]),
        ("getattr(a, 'x' if b else b)", [None]),
        ("getattr(*a, 'x')", [None]),
        ("reduce(getattr, a, 'x')", [None]),
    ],
)
def test_which_names_of_attributes_are_constant(source, names):
    assert constant_names(eval(f"lambda a, b: {source}").__code__, "getattr") == names


class Web:
    outbox = queue.Queue()

    @staticmethod
    def send():
        JOBS.put(1)


@pytest.mark.parametrize(
    ("action", "expected"),
    [
        (lambda self: Web.outbox.put(1), ["Shop use it"]),
        (lambda self: Web.send(), ["Shop use it"]),
        (lambda self: count(), ["Shop use it"]),
        (lambda self: Web and types.SimpleNamespace(outbox=1).outbox, ["Shop may use it"]),
        (lambda self: getattr(Web, str(1), None), ["Shop may use it"] * 2),
        (lambda self: getattr(Web, "name", None), []),
        (lambda self: getattr(Web, "outbox", None).put(1), ["Shop may use it"]),
        (lambda self: setattr(Web, "last", object()), ["Shop may use it"]),
    ],
)
async def test_a_warning_says_whether_the_use_is_only_assumed(action, expected):
    _, warnings = await warnings_of(action)
    assert re.findall("Shop (?:may )?use it", str(warnings)) == expected
