"""A sample of a snapshot has the first rows of each table, and everything outside the tables."""

import itertools

import pytest

from consensus import Table
from consensus.codec import ValueCodec
from consensus.codec.state.reader import read_steps
from consensus.codec.state.snapshot import JsonSnapshot
from consensus.codec.table import rows
from consensus.machines.state import row_sample
from consensus.statemachine import run_steps


@pytest.mark.parametrize("size", [11, 32768])
@pytest.mark.parametrize("between", [10, 3000])
def test_only_later_rows_are_omitted_and_their_time_is_estimated(monkeypatch, size, between):
    monkeypatch.setattr(rows, "GROUP_CHARACTERS", 1)
    monkeypatch.setattr(row_sample, "_PIECE_BYTES_MAX", 1000)
    monkeypatch.setattr(row_sample, "monotonic", itertools.count().__next__)
    content = dict.fromkeys(range(1000, 1500), ']]},{"$":"rows","$":[')
    state = {"a": Table(content), "b": "x" * between, "c": Table({1: 2}), "d": Table(content)}
    data = b"".join(JsonSnapshot("Machine", state, ValueCodec()).chunks())
    sample = row_sample.RowSample()
    found = run_steps(
        read_steps(sample.of(data[at : at + size] for at in range(0, len(data), size)))
    )
    assert (found["b"], dict(found["c"])) == (state["b"], {1: 2})
    for name in "a", "d":
        assert list(found[name])[:100] == list(content)[:100]
        assert dict(found[name]).items() <= content.items()
        assert len(found[name]) < 130
    omitted = 2 * len(content) - len(found["a"]) - len(found["d"])
    assert sample.omitted_s == pytest.approx(omitted)  # each group has taken 1 s
