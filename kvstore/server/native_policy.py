"""Adapts the native engine to kvstore's data directory."""

from __future__ import annotations

from pathlib import Path

from consensus.engines.native.policy import MemberPolicy


class KvstorePolicy(MemberPolicy):
    """The engine's advice names ``--data-dir``, because the identity is outside the log."""

    awaits_all_founders = False  # as in etcd, a majority bootstraps a cluster

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir

    def member_directory(self, directory: Path) -> Path:
        return self._data_dir
