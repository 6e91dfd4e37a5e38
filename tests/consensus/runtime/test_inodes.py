"""File systems report in different ways that their inodes have no limit."""

import os

import pytest

from consensus.runtime import space


@pytest.mark.skipif(not hasattr(os, "statvfs"), reason="Windows has no inodes")
@pytest.mark.parametrize(
    ("total", "free", "warnings"), [(52_000, -1, 0), (0, 0, 0), (52_000, 0, 1)]
)
def test_only_a_limit_causes_a_warning(monkeypatch, tmp_path, total, free, warnings):
    status = os.statvfs_result((4096, 4096, 10**9, 10**8, 10**8, total, free, free, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda path: status)
    assert len(space._measure(tmp_path)) == warnings
