"""``hosting`` learns about Raft through ``Engine``, and not from the native engine's driver."""

import ast
from pathlib import Path

import pytest

from consensus import hosting

ATTRIBUTES = {"driver", "core"}
MODULES = ("consensus.raft", "consensus.engines.native.driver")
ALLOWED = {"consensus.raft.changes.MEMBERS_MAX"}  # a constant, for checking the settings


def lines_that_use_the_driver(source):
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Attribute(attr=name) | ast.Call(
                ast.Name("getattr"), [_, ast.Constant(name), *_]
            ):
                if name in ATTRIBUTES:
                    yield node.lineno
            case ast.Import(names) | ast.ImportFrom(_, names):
                prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
                imported = {prefix + each.name for each in names} - ALLOWED
                if any(each.startswith(MODULES) for each in imported):
                    yield node.lineno


def test_hosting_does_not_read_the_driver():
    paths = [*Path(hosting.__file__).parent.rglob("*.py")]
    uses = [f"{it}:{line}" for it in paths for line in lines_that_use_the_driver(it.read_text())]
    assert paths and not uses


@pytest.mark.parametrize(
    "source",
    [
        "engine.member.driver.closed",
        "getattr(member, 'driver', None)",
        "from consensus.raft.progress import ProgressState",
        "from consensus.engines.native import driver",
        "import consensus.raft.core",
    ],
)
def test_a_use_of_the_driver_is_found(source):
    assert [*lines_that_use_the_driver(source)] == [1]
