"""The log on disk, and its treatment of damage."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus import StorageError
from consensus.engines.pysyncobj import journal as journal_module
from consensus.engines.pysyncobj.journal import SegmentJournal


def entry(index: int, term: int = 1) -> tuple[bytes, int, int]:
    return b"command %d" % index, index, term


def written(directory: Path, count: int) -> SegmentJournal:
    journal = SegmentJournal(directory)
    for index in range(1, count + 1):
        journal.add(*entry(index))
    return journal


def everything(journal: SegmentJournal) -> list[Any]:
    return list(journal[0 : len(journal)])


def reopened(directory: Path) -> list[Any]:
    journal = SegmentJournal(directory)
    try:
        return everything(journal)
    finally:
        journal._destroy()


steps = st.lists(
    st.one_of(
        st.tuples(st.just("add"), st.integers(0, 60)),
        st.tuples(st.just("cut"), st.floats(0, 1)),
        st.tuples(st.just("drop"), st.floats(0, 1)),
        st.tuples(st.just("clear"), st.just(0)),
        st.tuples(st.just("reopen"), st.just(0)),
    ),
    max_size=25,
)


@given(steps)
def test_the_log_equals_a_list_also_when_reopened(tmp_path_factory: Any, todo: list[Any]) -> None:
    directory = tmp_path_factory.mktemp("log")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(journal_module, "SEGMENT_BYTES", 200)
        journal, model, index, base = SegmentJournal(directory), [], 0, 0
        for step, amount in todo:
            if step == "add":
                index += 1
                made = (bytes(int(amount)), index, 1 + index // 3)
                journal.add(*made)
                model.append(made)
            elif step == "cut" and model:
                place = 1 + int(amount * (len(model) - 1))
                journal.deleteEntriesFrom(place)
                del model[place:]
                index = model[-1][1]
            elif step == "drop" and model:
                place = int(amount * (len(model) - 1))
                journal.deleteEntriesTo(place)
                del model[:place]
                base = model[0][1]
            elif step == "clear":
                journal.clear()
                model.clear()
                base = 0
            elif step == "reopen":
                journal._destroy()
                journal = SegmentJournal(directory)
                if model:  # what a snapshot covers is dropped by the snapshot's own index
                    journal.deleteEntriesTo(base - journal.first_index if base else 0)
            assert everything(journal) == model
            assert journal.bytes == sum(len(made[0]) for made in model)
        journal._destroy()


def test_term_and_vote_survive(tmp_path: Path) -> None:
    journal = written(tmp_path, 1)
    journal.setCurrentTerm(7, "127.0.0.1:1")
    journal.setRaftCommitIndex(5)
    journal.onOneSecondTimer()
    journal._destroy()
    again = SegmentJournal(tmp_path)
    assert (again.getCurrentTerm(), again.getVotedForNodeId()) == (7, "127.0.0.1:1")
    assert again.getRaftCommitIndex() == 5
    again._destroy()


def test_a_torn_write_is_truncated(tmp_path: Path) -> None:
    written(tmp_path, 5)._destroy()
    (segment,) = tmp_path.glob("log-*.seg")
    os.truncate(segment, segment.stat().st_size - 3)
    assert reopened(tmp_path) == [entry(index) for index in range(1, 5)]
    assert reopened(tmp_path) == [entry(index) for index in range(1, 5)]


@pytest.mark.parametrize("offset", [9, 25, 33, 40, 70, -2])
def test_a_damaged_log_is_refused(tmp_path: Path, offset: int) -> None:
    written(tmp_path, 5)._destroy()
    (segment,) = tmp_path.glob("log-*.seg")
    data = bytearray(segment.read_bytes())
    data[offset] ^= 0x10
    segment.write_bytes(data)
    with pytest.raises(StorageError) as caught:
        SegmentJournal(tmp_path)
    assert str(segment) in str(caught.value)
    assert "join again from its peers" in str(caught.value)


def test_a_missing_segment_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journal_module, "SEGMENT_BYTES", 100)
    written(tmp_path, 20)._destroy()
    segments = sorted(tmp_path.glob("log-*.seg"))
    assert len(segments) > 3
    segments[2].unlink()
    with pytest.raises(StorageError, match=r"entry \d+ after entry \d+"):
        SegmentJournal(tmp_path)


def test_a_damaged_vote_is_refused(tmp_path: Path) -> None:
    journal = written(tmp_path, 1)
    journal.setCurrentTerm(3, None)
    journal._destroy()
    (tmp_path / "term.json").write_text('{"version": 1, "current_')
    with pytest.raises(StorageError, match="term and vote"):
        SegmentJournal(tmp_path)


def test_the_log_begins_with_the_last_entries_of_a_snapshot(tmp_path: Path) -> None:
    journal = written(tmp_path, 20)
    journal.start_with(entry(9), entry(10))
    assert everything(journal) == [entry(index) for index in range(9, 21)]
    journal.start_with((b"other", 19, 4), (b"other", 20, 4))  # another log: this one is superseded
    assert everything(journal) == [(b"other", 19, 4), (b"other", 20, 4)]
    journal.start_with(entry(29), entry(30))  # the log is older than the snapshot
    assert everything(journal) == [entry(29), entry(30)]
    with pytest.raises(StorageError, match="entries between them are missing"):
        journal.start_with(entry(9), entry(10))
    journal._destroy()


def test_a_directory_that_cannot_be_listed_is_not_taken_for_an_empty_one(tmp_path, monkeypatch):
    def denied(path):
        raise PermissionError(13, "Permission denied", path)

    written(tmp_path, 3)._destroy()
    with monkeypatch.context() as patch, pytest.raises(PermissionError):
        patch.setattr(os, "listdir", denied)
        patch.setattr(os, "scandir", denied)
        SegmentJournal(tmp_path)
    assert len(reopened(tmp_path)) == 3


def zero(path: Path, start: int, end: int) -> None:
    data = bytearray(path.read_bytes())
    data[start:end] = bytes(len(data[start:end]))
    path.write_bytes(data)


@pytest.mark.parametrize("sector", range(5))
def test_a_hole_is_a_torn_write_only_after_the_commit_index(tmp_path: Path, sector: int) -> None:
    journal = written(tmp_path, 3)
    (segment,) = tmp_path.glob("log-*.seg")
    synced = segment.stat().st_size
    for index in range(4, 61):
        journal.add(*entry(index))
    journal.setRaftCommitIndex(60)
    journal._destroy()
    zero(segment, max(synced, sector * 512), (sector + 1) * 512)
    with pytest.raises(StorageError, match="a record whose"):
        SegmentJournal(tmp_path)
    meta = tmp_path / "term.json"
    meta.write_text(meta.read_text().replace("60", "3"))
    kept = reopened(tmp_path)
    assert 3 <= len(kept) < 60 and kept == [entry(index + 1) for index in range(len(kept))]


@pytest.mark.parametrize("kept_bytes", [0, 30])
@pytest.mark.parametrize("lost", range(4, 12))
def test_a_lost_write_before_a_kept_one_is_torn_only_after_the_commit_index(
    tmp_path, lost, kept_bytes
):
    journal = written(tmp_path, 3)
    (segment,) = tmp_path.glob("log-*.seg")
    ends = {3: segment.stat().st_size}
    for index in range(4, 13):
        journal.add(*entry(index))
        ends[index] = segment.stat().st_size
    journal.setRaftCommitIndex(12)
    journal._destroy()
    zero(segment, ends[lost - 1] + kept_bytes, ends[lost])
    with pytest.raises(StorageError, match="a record whose"):
        SegmentJournal(tmp_path)
    meta = tmp_path / "term.json"
    meta.write_text(meta.read_text().replace("12", "3"))
    assert reopened(tmp_path) == [entry(index) for index in range(1, lost)]


def test_a_flipped_bit_in_a_no_op_is_not_a_torn_write(tmp_path):
    journal = written(tmp_path, 3)
    (segment,) = tmp_path.glob("log-*.seg")
    journal.add(b"\x01", 4, 1)
    end = segment.stat().st_size
    journal.add(*entry(5))
    journal._destroy()
    zero(segment, end - 1, end)
    with pytest.raises(StorageError, match="checksum does not match"):
        SegmentJournal(tmp_path)


def test_a_failed_sync_is_final_and_its_entries_are_cut_off(tmp_path, monkeypatch):
    journal = written(tmp_path, 2)
    journal.sync()
    journal.add(*entry(3))
    with monkeypatch.context() as patch, pytest.raises(OSError, match="Input"):
        patch.setattr(journal_module, "sync_data", Mock(side_effect=OSError(5, "Input error")))
        journal.sync()
    with pytest.raises(OSError, match="Input"):
        journal._destroy()
    assert not journal.is_synced and reopened(tmp_path) == [entry(1), entry(2)]


def test_a_member_is_joining_unless_it_has_its_log_and_its_vote(tmp_path):
    def is_joining():
        journal = SegmentJournal(tmp_path)
        journal.sync_all()
        journal._destroy()
        return journal.joining

    written(tmp_path, 2)._destroy()
    assert is_joining() and is_joining()
    stored_by_0_12 = '{"version": 1, "current_term": 1, "voted_for": null, "commit_index": 2}'
    (tmp_path / "term.json").write_text(stored_by_0_12)
    assert not is_joining()
    next(tmp_path.glob("log-*.seg")).unlink()
    assert is_joining()
