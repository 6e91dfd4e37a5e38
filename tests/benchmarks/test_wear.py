"""The wear benchmark counts the writes of a device of its own, and calculates the checkpoints."""

import os
import re
from pathlib import Path

import pytest

from benchmarks.common.pages import PAGE
from benchmarks.common.processes import GroupFailed
from benchmarks.library.wear.device import own_device, written_bytes
from benchmarks.library.wear.measurement import checkpoint_rate, used_bytes
from consensus.member.checkpoint_rule import Work
from consensus.storage.files import RealFile
from tests.benchmarks.running import output_of
from tests.interop import require_etcd, unavailable


@pytest.fixture
def device():
    try:
        with own_device() as directory:
            yield directory
    except GroupFailed as error:
        unavailable(str(error))
    assert directory.parent.name not in Path("/proc/mounts").read_text()


def test_the_checkpoints_follow_the_term_that_is_due_first():
    checkpoint = Work(size_bytes=6_000_000, time_s=0.2)
    assert checkpoint_rate(checkpoint, Work(5000, 0.01), seconds=10) == 10_500
    assert checkpoint_rate(checkpoint, Work(5000, 1), seconds=10) == 300_000


@pytest.mark.slow
def test_the_device_counts_only_its_own_writes(device, tmp_path):
    before = written_bytes(device)
    (device / "own").write_bytes(os.urandom(2**20))
    (tmp_path / "other").write_bytes(os.urandom(2**22))
    assert 2**20 <= written_bytes(device) - before < 2**21


@pytest.mark.slow
def test_the_zeros_of_a_log_count_when_entries_replace_them(device):
    (device / "wal").mkdir()
    file = RealFile(device / "wal/1")
    try:
        file.resize(2**23)
        before = used_bytes(device)
        file.write(0, b"x" * 2**17)
        assert 2**17 <= used_bytes(device) - before < 2**18
        file.write(2**17, b"x" * 2**17)
        assert 3 * 2**17 <= used_bytes(device) - before < 2**19
    finally:
        file.close()


@pytest.mark.slow
def test_a_group_appears_next_to_etcd(device, tmp_path):
    require_etcd()
    options = "--system=sqlite", "--system=etcd", "--rate=10", "--seconds=1", "--rows=100"
    places = "--directory", str(device), "--output", str(tmp_path)
    printed = output_of("benchmarks.wear", *options, *places)
    assert printed.strip() in (tmp_path / PAGE).read_text("utf-8")
    (own,) = re.findall(r"^\| SQLite, aged \| (\S+) \+ (\S+) \| (\d+) \|$", printed, re.MULTILINE)
    (etcd,) = re.findall(r"^\| etcd \S+ \| (\S+) \|", printed, re.MULTILINE)
    assert min(map(float, (*own, etcd))) > 0
