from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.consensus.syncobj.nodes import Nodes


@pytest.fixture(autouse=True)
def home(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The home directory, in which nodes without a password keep their key."""
    monkeypatch.setenv("HOME", str(path := tmp_path_factory.mktemp("home")))
    return path


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    started = Nodes(tmp_path)
    yield started
    started.stop()
