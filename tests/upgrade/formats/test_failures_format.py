"""Stored data with votes 1 in the log and ``failures.json`` 1 open.

``python -m tests.upgrade.formats.test_failures_format FILE.tar.xz`` writes such a sample.
"""

import contextlib
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import mock

import pytest

from consensus import ConsensusError, MethodMachine, Refused, Replica, command, query, with_options
from consensus.launcher.ports import free_addresses

SAMPLE = Path(__file__).parents[1] / "stored" / "failures-1.tar.xz"
ERRORS = {}
"""What commands raise while the sample is written. They succeed when it is read."""


class Names(MethodMachine):
    def __init__(self):
        self.names = []

    @command
    def add(self, name):
        if name in ERRORS:
            raise ERRORS[name]
        self.names.append(name)

    @query
    def read(self):
        return self.names


@contextlib.contextmanager
def opened(directory):
    replica = Replica("a", {"a": free_addresses(1)[0]}, Path(directory) / "a.raftyard")
    names = replica.replicate(Names())
    with replica:
        yield replica, lambda name: with_options(names, idempotency_key=name).add(name), names


def test_failed_and_skipped_commands_stay_without_effect(tmp_path):
    subprocess.run(["tar", "-xf", SAMPLE, "-C", tmp_path], check=True)
    with opened(tmp_path) as (replica, add, names):
        assert names.read() == ["first", "second", "third"]
        with pytest.raises(MemoryError):
            add("failed")
        with pytest.raises(Refused, match="skipped"):
            add("skipped")
        assert replica.health(30).healthy


def write_sample(path):
    ERRORS.update(failed=MemoryError(), skipped=OSError(28, "No space left on device"))
    with (
        tempfile.TemporaryDirectory() as directory,
        mock.patch("consensus.engines.native.NativeEngine.save_snapshot"),  # keeps the log
    ):
        with opened(directory) as (replica, add, _):
            for name in ("first", "failed", "second", "skipped"):
                with contextlib.suppress(ConsensusError):
                    add(name)
            replica.skip_entry(replica.status().applied_index + 1)
            add("third")
        subprocess.run(["tar", "-cSJf", Path(path).absolute(), "-C", directory, "."], check=True)


if __name__ == "__main__":
    write_sample(sys.argv[1])
