"""The fixtures of kvstore.

This directory is also installed as ``_raftyard_kvstore_plugin``, which every pytest session
loads. So only a fixture may import ``kvstore``: a project can have its own module of that name.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from kvstore.embed import EmbeddedCluster, EmbeddedMember


@pytest.fixture
def kvstore_settings() -> dict[str, Any]:
    """The arguments of ``kvstore_member`` and ``kvstore_cluster``. Override it to change them."""
    return {}


@pytest.fixture
def kvstore_member(kvstore_settings: dict[str, Any]) -> Iterator[EmbeddedMember]:
    """An empty store with etcd's API: a ``kvstore.embed.EmbeddedMember`` for this test."""
    from kvstore.embed import EmbeddedMember

    with EmbeddedMember(**kvstore_settings) as member:
        yield member


@pytest.fixture
def kvstore_cluster(kvstore_settings: dict[str, Any]) -> Iterator[EmbeddedCluster]:
    """Three members that this test can stop and start: a ``kvstore.embed.EmbeddedCluster``."""
    from kvstore.embed import EmbeddedCluster

    with EmbeddedCluster(**kvstore_settings) as cluster:
        yield cluster
