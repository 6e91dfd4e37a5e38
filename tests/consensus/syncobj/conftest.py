from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.consensus.syncobj.nodes import Nodes


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    started = Nodes(tmp_path)
    yield started
    started.stop()
