"""Stored data with the snapshot section ``$versions`` and with activations in the log open.

``python -m tests.upgrade.formats.test_versions_format FILE.tar.xz`` writes such a sample.
"""

import contextlib
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import mock

from consensus import MethodMachine, Replica, command, context, migration, query
from consensus.launcher.ports import free_addresses

SAMPLE = Path(__file__).parents[1] / "stored" / "versions-1.tar.xz"


def release(version):
    class Journal(MethodMachine, version=version):
        def __init__(self):
            self.lines = []

        @command
        def write(self):
            self.lines.append(context.version())

        @query
        def read(self):
            return self.lines

        if version >= 3:

            @migration(3)
            def mark(self):
                self.lines.append("migrated")

    return Journal()


@contextlib.contextmanager
def opened(directory, version):
    replica = Replica("a", {"a": free_addresses(1)[0]}, Path(directory) / "a.raftyard")
    journal = replica.replicate(release(version))
    with replica:
        yield journal


def test_the_versions_of_the_snapshot_and_the_log_are_active_again(tmp_path):
    subprocess.run(["tar", "-xf", SAMPLE, "-C", tmp_path], check=True)
    with opened(tmp_path, 4) as journal:
        journal.write()
        assert journal.read() == [1, 2, "migrated", 3, 4]


def write_sample(path):
    with tempfile.TemporaryDirectory() as directory:
        for version in (1, 2):
            with opened(directory, version) as journal:
                journal.write()
        keep_log = mock.patch("consensus.engines.native.NativeEngine.save_snapshot")
        with keep_log, opened(directory, 3) as journal:
            journal.write()
        subprocess.run(["tar", "-cSJf", Path(path).absolute(), "-C", directory, "."], check=True)


if __name__ == "__main__":
    write_sample(sys.argv[1])
