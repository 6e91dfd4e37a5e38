"""``group-0.5.json`` is from a member whose program has changed under the label "v1"."""

import shutil
from pathlib import Path

import pytest

from consensus.services.reports.table import ReportTable

STORED = Path(__file__).parents[1] / "stored"


@pytest.mark.parametrize("label", ["v1", "v2"])
def test_the_label_and_the_change_of_a_peer_are_read(tmp_path, label):
    shutil.copy(STORED / "group-0.5.json", tmp_path / "group.json")
    table = ReportTable("b")
    table.load(tmp_path)
    table.own["label"] = label
    table.own["program"] = table.others["a"]["program"]
    assert table.has_mixed_programs() == (label == "v1")
