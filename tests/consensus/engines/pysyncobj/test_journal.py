"""The log on disk, and its treatment of damage."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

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
