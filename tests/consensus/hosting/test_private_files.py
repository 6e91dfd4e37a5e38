"""Who may read the files of a data directory."""

import os

import pytest

from consensus.services.checks import hashing
from consensus.services.failures import notes
from tests.consensus.hosting.hosts import addresses
from tests.waiting import wait_until_sync


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["native", "pysyncobj"])
def test_all_files_in_a_public_directory_are_private(hosts, request, monkeypatch, engine):
    for name in "INTERVAL_MS_MIN", "INTERVAL_MS_MAX":
        monkeypatch.setattr(hashing, name, 32)
    umask = os.umask(0)
    request.addfinalizer(lambda: os.umask(umask))
    directory, members = hosts.directory / "a", addresses("a")
    directory.mkdir(0o755)
    for _ in range(2):
        proxy = hosts.start("a", members, engine=engine)
        proxy.add("private")
        hosts["a"].save_snapshot()
        proxy.add("private")
        wait_until_sync((directory / "hashes.json").exists, 60)
        hosts.stop()
    notes.write_applying(directory, range(1, 2))
    modes = {path.name: path.stat().st_mode for path in directory.rglob("*") if path.is_file()}
    assert {"identity.json", "group.json", "hashes.json", "clock.json", "lock"} <= modes.keys()
    assert [name for name, mode in modes.items() if mode & 0o077] == []
