"""What is stored about a replacement, a refused replacement, and the origin of a joined group."""

import contextlib
import shutil
from pathlib import Path

from consensus.engines.native.membership.replacement import Replacement
from consensus.engines.native.startup.bootstrap import LOG_FILES, directory_identity
from consensus.storage.directory import IDENTITY, DataDirectory
from consensus.storage.host_record import HostRecord

STORED = Path(__file__).parents[1] / "stored"


def test_a_replacement_is_read_and_written():
    context = (STORED / "replacement-1.txt").read_bytes().strip()
    replacement = Replacement("machine-2", was_learner=False, time_s=1767225600)
    assert Replacement.decode(context) == replacement
    assert replacement.encode() == context
    assert Replacement.decode(context[:-1]) is None


def test_a_refused_replacement_is_read(tmp_path):
    shutil.copy(STORED / "waiting-host-1.json", tmp_path / "host.json")
    assert HostRecord.read(tmp_path).awaits_removal == "b"


def test_the_origin_of_a_joined_group_is_read(tmp_path):
    shutil.copy(STORED / "joined-identity-1.json", tmp_path / IDENTITY)
    identity = directory_identity("raftyard", "d")
    with contextlib.closing(DataDirectory(tmp_path, identity, data=LOG_FILES)) as data:
        assert (data.origin, data.joined_origin) == (None, "a, b, c")
