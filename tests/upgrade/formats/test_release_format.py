"""Stored data with the snapshot section ``$release``, and with its header in the log, open.

``python -m tests.upgrade.formats.test_release_format FILE.tar.xz`` writes such a sample.
"""

import contextlib
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import mock

import pytest

from consensus import MethodMachine, Replica, command, context, query
from consensus.launcher.ports import free_addresses

SAMPLE = Path(__file__).parents[1] / "stored" / "release-1.tar.xz"


class Journal(MethodMachine):
    def __init__(self):
        self.lines = []

    @command
    def write(self):
        self.lines.append(context.release())

    @query
    def read(self):
        return self.lines, context.release()


@contextlib.contextmanager
def opened(directory):
    replica = Replica("a", {"a": free_addresses(1)[0]}, directory)
    journal = replica.replicate(Journal())
    with replica:
        yield journal


@pytest.mark.parametrize("place", ["log", "snapshot"])
@pytest.mark.slow_variants
def test_the_release_is_active_again(tmp_path, place):
    subprocess.run(["tar", "-xf", SAMPLE, "-C", tmp_path], check=True)
    with opened(tmp_path / place) as journal:
        assert journal.read() == ([(0, 4)], (0, 4))


def write_sample(path):
    with tempfile.TemporaryDirectory() as directory:
        with opened(Path(directory, "snapshot")) as journal:
            journal.write()
        keep_log = mock.patch("consensus.engines.native.NativeEngine.save_snapshot")
        with keep_log, opened(Path(directory, "log")) as journal:
            journal.write()
        subprocess.run(["tar", "-cSJf", Path(path).absolute(), "-C", directory, "."], check=True)


if __name__ == "__main__":
    write_sample(sys.argv[1])
