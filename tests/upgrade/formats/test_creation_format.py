"""``creation.json`` keeps its meaning, and ``Replica.open`` opens the data of every release."""

import contextlib
import shutil
import subprocess
from pathlib import Path

import pytest

from consensus import Replica, StorageError
from consensus.hosting.start.stored_member import StoredMember, read_member
from consensus.launcher.ports import free_addresses
from statemachines import Counter
from tests.consensus.hosting.hosts import TIMING
from tests.consensus.shop import Shop
from tests.upgrade.machines.warehouse import Warehouse
from tests.upgrade.servers import PEERS, unpack
from tests.waiting import wait_until_sync

STORED = Path(__file__).parents[1] / "stored"
RELEASES = sorted(path.parent.name for path in STORED.glob("*/machine-native.tar.xz"))


def test_a_stored_creation_is_continued(tmp_path):
    shutil.copy(STORED / "creation-1.json", tmp_path / "creation.json")
    name = "member-5c0ffee123"
    assert read_member(tmp_path) == StoredMember(
        name=name, members={name: "127.0.0.1:7002"}, join="127.0.0.1:7001", replace_lost=True
    )


def test_a_replica_without_recorded_addresses_opens_and_moves(tmp_path):
    subprocess.run(["tar", "xf", STORED.parent / "replica-1.tar.gz"], cwd=tmp_path, check=True)
    address, listen = free_addresses(2)
    replica = Replica.open(tmp_path / "a.raftyard", address=address, listen=listen)
    replica.replicate(Shop())
    counter = replica.replicate(Counter())
    with replica:
        assert counter.add(1) == 51
        wait_until_sync(lambda: replica.members() == {"a": address}, 30)


@pytest.mark.slow_variants
@pytest.mark.parametrize("release", RELEASES)
def test_the_directories_of_serve_open(release, tmp_path):
    told = unpack(STORED / release, "machine-native", tmp_path)
    dial = dict(zip(PEERS.values(), free_addresses(3), strict=True))
    with contextlib.ExitStack() as running:
        for name, address in PEERS.items():
            replica = Replica.open(tmp_path / name, listen=dial[address], dial=dial, **TIMING)
            warehouse = replica.replicate(Warehouse())
            running.enter_context(replica)
        assert warehouse.deliver("anvil", 3) == told["stock"]["anvil"] + 3
        assert replica.members() == PEERS


def test_a_directory_of_another_engine_is_refused(tmp_path):
    unpack(STORED / RELEASES[0], "machine-pysyncobj", tmp_path)
    with pytest.raises(StorageError, match="written by the pysyncobj engine"):
        Replica.open(tmp_path / "m0")
