"""Joins, removals, restores, clients and power loss of a ``ReplicaGroup``."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from consensus import ConfigError, proxy
from consensus.storage.durable import replace_text, sync_directory
from consensus.testing import ReplicaGroup, disks
from statemachines import Counter

needs_linux = pytest.mark.skipif(not disks.IS_SUPPORTED, reason="needs Linux")


@needs_linux
def test_power_loss_keeps_exactly_what_was_synced(tmp_path: Path) -> None:
    member = tmp_path / "a"
    with disks.SyncedDisk(tmp_path) as disk:
        member.mkdir()
        assert disk.image("a") is None
        sync_directory(tmp_path)
        (member / "never synced").write_text("data")
        replace_text(member / "renamed", "data")
        replace_text(member / "appended", "synced")
        with (member / "appended").open("a") as file:
            file.write(" and not synced")
        (member / "renamed").rename(member / "new name")
        with (member / "without a name").open("w") as file:
            os.fsync(file)
        for _ in range(2):  # what has survived once is on the disk
            disk.replace("a", disk.image("a"))
            files = {path.name: path.read_text() for path in member.iterdir()}
            assert files == {"never synced": "", "renamed": "data", "appended": "synced"}


@pytest.mark.slow
@needs_linux
def test_a_count_survives_the_life_of_a_group(
    replica_group: Callable[..., ReplicaGroup], tmp_path: Path
) -> None:
    group = replica_group(Counter, ports=True, power_loss=True)
    counter = group.proxy(Counter)
    counter.add(1)
    group.lose_power()
    group.start()
    group.lose_disk("a")
    group.remove("a")
    group.join("d")
    assert group.replicas["d"].members().keys() == {"b", "c", "d"}
    assert proxy(group.client("d"), Counter, timeout_s=60).add(1) == 2
    group.replicas["b"].backup(tmp_path / "backup")
    counter.add(1)
    group.restore(tmp_path / "backup", size=1)
    assert (group.names, counter.read()) == (("a",), 2)


def test_operations_name_the_argument_that_they_need(
    replica_group: Callable[..., ReplicaGroup],
) -> None:
    group = replica_group(Counter, size=1)
    with pytest.raises(ConfigError, match="ports=True"):
        group.join("b")
    with pytest.raises(ConfigError, match="power_loss=True"):
        group.lose_power()
