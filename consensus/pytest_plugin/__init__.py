"""The fixture ``replica_group``.

This directory is also installed as ``_raftyard_consensus_plugin``, which every pytest session
loads. So only a fixture may import ``consensus``: a project can have its own module of that name.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from consensus.testing.group import ReplicaGroup


@pytest.fixture
def replica_group() -> Iterator[Callable[..., ReplicaGroup]]:
    """A function that starts a ``consensus.testing.ReplicaGroup``, which ends with the test."""
    from consensus.testing.group import ReplicaGroup

    with contextlib.ExitStack() as groups:

        def start(*machines: Any, **options: Any) -> ReplicaGroup:
            return groups.enter_context(ReplicaGroup(*machines, **options))

        yield start
