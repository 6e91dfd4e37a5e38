"""The drill for a disk that fills up, in the library and in kvstore."""

import os
import shutil
import socket

import httpx
import pytest

from consensus.runtime import space
from consensus.runtime.space import MIB, wanted_bytes
from kvstore.embed import EmbeddedMember
from tests.disks import small_disk
from tests.drills.shop import WAIT_S
from tests.drills.shop import drill as drill
from tests.waiting import wait_until_sync

GIB = 1024 * MIB


@pytest.fixture
def disk(tmp_path, monkeypatch):
    monkeypatch.setattr(space, "CHECK_INTERVAL_S", 0.05)
    with small_disk(tmp_path / "disk", 400 * MIB, inodes=1000) as path:
        yield path


def occupy(disk):
    """Leave less than 128 MiB free."""
    filler = disk / "filler"
    with filler.open("wb") as file:
        file.writelines(bytes(MIB) for _ in range(280))
    return filler


@pytest.mark.parametrize(
    ("size", "largest_file", "wanted"),
    [
        (100 * GIB, MIB, GIB),
        (10 * GIB, MIB, 512 * MIB),
        (GIB, 0, 128 * MIB),
        (9 * GIB, GIB, 1152 * MIB),
    ],
)
def test_the_limit_follows_the_disk_and_the_state(size, largest_file, wanted):
    assert wanted_bytes(size, largest_file) == wanted


@pytest.mark.slow
@pytest.mark.drill("disk-low")
def test_the_disk_is_nearly_full(disk, drill):
    drill.directory = disk
    drill.found(drill.release())
    drill.ends_well()
    filler = occupy(disk)
    drill.advice("disk-low", f"on {socket.gethostname()} is nearly full", "Free up space")
    drill.add()
    filler.unlink()
    drill.ends_well()

    filler.mkdir()
    for number in range(os.statvfs(disk).f_favail - 60):
        (filler / str(number)).touch()
    drill.advice("disk-low", "inodes are free", "Free up space or inodes")
    drill.add()
    shutil.rmtree(filler)
    drill.ends_well()


@pytest.mark.slow
def test_kvstore_warns_and_stays_healthy(disk):
    def wait_for_metric(value):
        line = f"raftyard_disk_low {value}"
        wait_until_sync(lambda: line in http.get("/metrics").text, WAIT_S)

    with (
        EmbeddedMember(data_dir=disk / "data") as member,
        httpx.Client(base_url=member.endpoints[0], timeout=WAIT_S) as http,
    ):
        wait_for_metric(0)
        filler = occupy(disk)
        wait_for_metric(1)
        assert http.get("/health").status_code == 200
        filler.unlink()
        wait_for_metric(0)
