import importlib.util
import itertools
import sys

import pytest

_numbers = itertools.count()


@pytest.fixture
def load(tmp_path, monkeypatch):
    """Return a function that installs an edition of a program, and returns its main module."""

    def install(source, **others):
        folder = tmp_path / f"edition{next(_numbers)}"
        folder.mkdir()
        for name, text in [*others.items(), ("app", source)]:
            (path := folder / f"{name}.py").write_text(text)
            name = folder.name if name == "app" else name
            spec = importlib.util.spec_from_file_location(name, path)
            monkeypatch.setitem(sys.modules, name, importlib.util.module_from_spec(spec))
            spec.loader.exec_module(sys.modules[name])
        return sys.modules[name]

    return install
