"""What is stored about joins, replacements and removals."""

import contextlib
import shutil
from pathlib import Path

import pytest

from consensus import Member, Removed
from consensus.engines.native.membership.replacement import JOINING, Replacement, is_joining
from consensus.engines.native.startup.bootstrap import LOG_FILES, directory_identity
from consensus.engines.native.startup.removal import check_not_removed, mark_removed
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


def test_the_marks_of_joining_learners_are_read_and_written():
    marks = (STORED / "joining-marks-1.txt").read_bytes().splitlines()
    assert marks == [JOINING, Replacement("machine-2", False, 1767225600, joining=True).encode()]
    for mark in marks:
        assert is_joining(Member("d", "d:1", True, mark))
        assert not is_joining(Member("d", "d:1", False, mark))
    for unmarked in b"", (STORED / "replacement-1.txt").read_bytes():
        assert not is_joining(Member("d", "d:1", True, unmarked))


def test_a_removal_marker_is_read_and_written(tmp_path):
    sample, marker = (STORED / "removed-1.json").read_text().strip(), tmp_path / "removed.json"
    mark_removed(tmp_path, "c")
    assert marker.read_text() == sample
    for content, peer in (sample, "c"), (sample[:-1], "a member"):
        marker.write_text(content)
        with pytest.raises(Removed, match=f"reported by {peer},"):
            check_not_removed("a", tmp_path, tmp_path)
