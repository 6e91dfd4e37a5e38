"""The file in which the PySyncObj engine keeps its term, its vote and whether it may vote."""

import pytest

from consensus.engines.pysyncobj.journal import SegmentJournal

FIELDS = '"version": 1, "current_term": 3, "voted_for": "127.0.0.1:7001", "commit_index": 1'
SAMPLES = {
    "0.12": (f"{{{FIELDS}}}", False),
    "0.13": (f'{{{FIELDS}, "joining": false}}', False),
    "0.13, joining": (f'{{{FIELDS}, "joining": true}}', True),
}


@pytest.mark.parametrize(("text", "joining"), SAMPLES.values(), ids=SAMPLES)
def test_the_stored_term_is_read(tmp_path, text, joining):
    journal = SegmentJournal(tmp_path)
    journal.add(b"\x01", 1, 0)
    journal._destroy()
    (tmp_path / "term.json").write_text(text)
    journal = SegmentJournal(tmp_path)
    journal._destroy()
    stored = journal.getCurrentTerm(), journal.getVotedForNodeId(), journal.joining
    assert stored == (3, "127.0.0.1:7001", joining)
