"""Stored data of ``consensus.syncobj`` in format 1 open completely."""

from __future__ import annotations

import pickle
import tarfile
from pathlib import Path

import pytest

from consensus.syncobj import SyncObjConsumer
from tests.consensus.syncobj import program
from tests.interop import free_ports

ARCHIVE = Path(__file__).parents[1] / "stored" / "syncobj-1.tar.xz"


@pytest.mark.slow
@pytest.mark.parametrize("sample", ["converted", "pickle", "custom"])
def test_snapshot_and_log_are_restored(sample: str, tmp_path: Path) -> None:
    with tarfile.open(ARCHIVE) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(tmp_path)
    directory = tmp_path / sample
    addresses = [f"127.0.0.1:{port}" for port in free_ports(1)]
    member = program.start("consensus.syncobj", directory, addresses, 0, sample == "custom")
    try:
        program.tick_until([member], member.isReady)
        assert member.state() == (directory / "state.txt").read_text()
    finally:
        member.destroy()


class Setup(SyncObjConsumer):
    def __init__(self) -> None:
        super().__init__()
        self.deleted, self.kept, self.added = "initial", "initial", "initial"


def test_a_deleted_attribute_stays_deleted() -> None:
    """The sample is from a class without ``added``, after ``del self.deleted``."""
    setup = Setup()
    setup._deserialize(pickle.loads(ARCHIVE.with_name("syncobj-deleted-1.pickle").read_bytes()))
    assert (hasattr(setup, "deleted"), setup.kept, setup.added) == (False, "stored", "initial")
