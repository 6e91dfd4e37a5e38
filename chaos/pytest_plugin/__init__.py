"""The fixture ``chaos_cluster``.

This directory is also installed as ``_raftyard_chaos_plugin``, which every pytest session
loads. So only a fixture may import ``chaos``: a project can have its own module of that name.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from chaos.testing.scenario import Scenario


@pytest.fixture
def chaos_cluster(tmp_path: Path) -> Iterator[Callable[..., Scenario]]:
    """A function that starts members, as ``chaos.api.start_cluster``. They end with the test."""
    import tempfile

    from chaos.testing.scenario import start_cluster

    with contextlib.ExitStack() as clusters:

        def start(target: Any, **options: Any) -> Scenario:
            directory = Path(tempfile.mkdtemp(prefix="cluster-", dir=tmp_path))
            print(f"the members' logs: {directory / 'logs'}")
            return clusters.enter_context(start_cluster(target, directory, **options))

        yield start
