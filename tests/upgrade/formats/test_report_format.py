"""Reports are read with and without the fields of release 0.5.

``report-0.4.json`` and ``report-0.5.json`` are results of ``GroupReport.to_json``. In the second
one, a switch from "v1" to "v2" is open. ``group-0.5.json`` is from a member whose program has
changed under the label "v1".
"""

import json
import shutil
from pathlib import Path

import pytest

from consensus.group.reports.table import ReportTable
from consensus.report import GroupReport, from_json

STORED = Path(__file__).parents[1] / "stored"


@pytest.mark.parametrize(
    ("release", "label", "next_label"), [("0.4", "", None), ("0.5", "v1", "v2")]
)
def test_the_report_of_a_group_is_read(release, label, next_label):
    stored = json.loads((STORED / f"report-{release}.json").read_text())
    report = from_json(GroupReport, stored)
    assert report.active_release == release
    assert report.label == report.details["a"].label == label
    assert report.next_label == next_label
    assert report.switch_index == stored.get("switch_index", 0)


@pytest.mark.parametrize("label", ["v1", "v2"])
def test_the_label_and_the_change_of_a_peer_are_read(tmp_path, label):
    shutil.copy(STORED / "group-0.5.json", tmp_path / "group.json")
    table = ReportTable("b")
    table.load(tmp_path)
    table.own["label"] = label
    table.own["program"] = table.others["a"]["program"]
    assert table.has_mixed_programs() == (label == "v1")
