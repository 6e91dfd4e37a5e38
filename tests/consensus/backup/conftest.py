import hashlib

import pytest
from click.testing import CliRunner

from consensus import Replica
from consensus.cli import main
from consensus.launcher.ports import free_addresses
from tests.consensus.hosting.hosts import TIMING


def run(*words, code=0):
    """Run ``raftyard`` in this process."""
    done = CliRunner().invoke(main, [*map(str, words)], catch_exceptions=False)
    assert done.exit_code == code, done.output
    return done


def files_of(directory):
    """Return the content and the time of each file."""
    return {
        path: (
            path.is_file() and hashlib.sha256(path.read_bytes()).digest(),
            path.stat().st_mtime_ns,
        )
        for path in (directory, *directory.rglob("*"))
    }


@pytest.fixture
def member(tmp_path):
    """Creates the only member of a group in ``tmp_path / name``; returns it and its proxies."""
    (address,) = free_addresses(1)

    def create(*machines, name="a", **options):
        replica = Replica(name, {name: address}, tmp_path / name, timeout_s=60, **TIMING | options)
        return replica, *map(replica.replicate, machines)

    return create
