import sys

import pytest


@pytest.fixture
def enter_project(monkeypatch):
    """Return a function that changes to a user's directory. Its modules are unloaded afterwards."""
    modules = []

    def enter(directory):
        monkeypatch.chdir(directory)
        monkeypatch.syspath_prepend(directory)
        modules.extend(path.stem for path in directory.glob("*.py") if path.stem not in sys.modules)

    yield enter
    for name in modules:
        sys.modules.pop(name, None)
