"""A plugin for a run with another Python or other dependencies: ``-p tests.gate.sample``.

The folders of ``--depends`` run completely. Of each other module only the first test runs, which
finds a name that is missing or deprecated.
"""

from pathlib import Path

import pytest


def pytest_addoption(parser):
    parser.addoption("--depends", action="append", default=[], type=Path, metavar="FOLDER")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items, config):
    folders = [folder.resolve(strict=True) for folder in config.getoption("depends")]
    modules, selected, others = set(), [], []
    for item in items:
        depends = any(map(item.path.is_relative_to, folders))
        (selected if depends or item.path not in modules else others).append(item)
        modules.add(item.path)
    config.hook.pytest_deselected(items=others)
    items[:] = selected
