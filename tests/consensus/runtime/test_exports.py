"""Lazy exports behave like the imports that type checkers see."""

from __future__ import annotations

import ast
import importlib
import inspect
import subprocess
import sys

import pytest


@pytest.mark.parametrize(
    "name",
    [
        *("consensus", "consensus.plugins", "kvstore.client"),
        *("consensus.backup", "consensus.calls.member"),
        *("statemachines", "statemachines.sqlite", "statemachines.sqlite.store"),
    ],
)
def test_exports_are_the_declared_objects(name: str) -> None:
    package = importlib.import_module(name)
    (block,) = (n for n in ast.parse(inspect.getsource(package)).body if isinstance(n, ast.If))
    declared: dict[str, object] = {}
    exec("\n".join(map(ast.unparse, block.body)), {}, declared)
    lazy = " ".join(package._SOURCES.values()).split()
    assert {export: getattr(package, export) for export in lazy} == declared
    assert set(lazy) <= set(package.__all__)


@pytest.mark.parametrize("name", ["missing", "__wrapped__", "no.name", ""])
def test_other_names_are_missing_attributes(name: str) -> None:
    with pytest.raises(AttributeError, match="module 'consensus' has no attribute"):
        getattr(importlib.import_module("consensus"), name)


@pytest.mark.parametrize(
    "code",
    [
        "import consensus; assert {'Replica', '__version__'} < set(dir(consensus))",
        "import consensus; assert consensus.errors.Stopped is consensus.Stopped",
        "import kvstore.client.lease; from kvstore.client import lease; assert callable(lease)",
    ],
)
def test_first_use(code: str) -> None:
    subprocess.run([sys.executable, "-c", code], check=True)
