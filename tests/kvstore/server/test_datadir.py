"""Data directories, and the identity of the member that uses one."""

from __future__ import annotations

from pathlib import Path

import pytest

from consensus.errors import StorageError
from kvstore.cluster.identity import Identity, compute_identity
from kvstore.flags.urls import parse_urls
from kvstore.server.config import ServerConfig, load_config
from kvstore.server.datadir import DataDirectory, read_identity
from kvstore.server.joining import resolve_identity


def test_data_directories_that_cannot_be_used(tmp_path: Path) -> None:
    urls = {"a": parse_urls("http://127.0.0.1:1", "x")}
    ours = compute_identity(urls, "a", "token")
    DataDirectory(tmp_path / "data", ours, engine="native").close()
    DataDirectory(tmp_path / "data", ours, engine="native").close()
    with pytest.raises(StorageError, match=r"belongs to member 'a' .* of cluster"):
        DataDirectory(tmp_path / "data", compute_identity(urls, "a", "other"), engine="native")
    identity = tmp_path / "data/member/identity.json"
    text = identity.read_text()
    identity.write_text(text.replace('"format_version": 1', '"format_version": 2'))
    with pytest.raises(StorageError, match="has format version 2, this release reads version 1"):
        DataDirectory(tmp_path / "data", ours, engine="native")
    identity.write_text("garbage")
    with pytest.raises(StorageError, match=r"identity\.json is damaged.* and add it again"):
        DataDirectory(tmp_path / "data", ours, engine="native")
    (tmp_path / "file").write_text("")
    with pytest.raises(StorageError, match="cannot use data directory"):
        DataDirectory(tmp_path / "file/data", ours, engine="native")
    (tmp_path / "real/member/wal").mkdir(parents=True)
    with pytest.raises(StorageError, match=r"etcd itself.*`kvctl snapshot restore /.* --data-dir"):
        DataDirectory(tmp_path / "real", ours, engine="native")


async def test_force_new_cluster_needs_no_initial_cluster(tmp_path: Path) -> None:
    """The data directory has the IDs, as with etcd."""
    founder = Identity(0xC, 0xA, "first", {})
    DataDirectory(tmp_path / "data", founder, engine="native").close()
    flags = ("--name", "first", "--data-dir", str(tmp_path / "data"), "--force-new-cluster")
    found = await resolve_identity(load_config(flags, {}))
    assert (found.cluster_id, found.member_id) == (0xC, 0xA)


async def test_a_joined_member_may_be_renamed_but_not_use_the_data_of_another(
    tmp_path: Path,
) -> None:
    def settings(name: str, *others: str) -> ServerConfig:
        urls = [f"{each}=http://127.0.0.1:{port}" for port, each in enumerate((name, *others), 1)]
        peer = ("--initial-advertise-peer-urls", "http://127.0.0.1:1")
        cluster = ("--initial-cluster", ",".join(urls), "--initial-cluster-state", "existing")
        return load_config(
            ("--name", name, "--data-dir", str(tmp_path / "data"), *peer, *cluster), {}
        )

    joined = Identity(0xC, 0xA, "late", {}, joined=True)
    DataDirectory(tmp_path / "data", joined, engine="native").close()
    other = await resolve_identity(settings("first", "late"))
    with pytest.raises(StorageError, match="belongs to member 'late'"):
        DataDirectory(tmp_path / "data", other, engine="native")
    for name in ("renamed", "again"):
        found = await resolve_identity(settings(name, "first"))
        assert (found.cluster_id, found.member_id, found.name) == (0xC, 0xA, name)
        DataDirectory(tmp_path / "data", found, engine="native").close()
        assert read_identity(tmp_path / "data") == Identity(0xC, 0xA, name, {}, joined=True)
