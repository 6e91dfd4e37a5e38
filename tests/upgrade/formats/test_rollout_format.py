"""The note of a preparation in ``programs.json``, and the key ``rollout`` of a member's report.

``programs-preparation-1.json`` is from a member that was current under "v1", and has prepared "v2".
``rollout-report-1.json`` is the report of that member. ``rollout-report-2.json`` is from a member
that serves with version 2 of a machine.
"""

import json
import shutil
from pathlib import Path

from consensus.deployment.rollout.reports import read_progress
from consensus.deployment.rollout.rules import Preparation, RolloutProgress
from consensus.deployment.switch.entries import digest_of
from consensus.storage.program_record import ProgramRecord

STORED = Path(__file__).parents[1] / "stored"


def test_the_note_of_a_preparation_is_read_and_written(tmp_path):
    sample = STORED / "programs-preparation-1.json"
    shutil.copyfile(sample, tmp_path / "programs.json")
    record = ProgramRecord.read(tmp_path)
    assert record.last_label == digest_of("v1").hex()
    note = record.preparation
    assert (note.label, note.group_label, note.began_index) == ("v2", "v1", 3)
    record.write(tmp_path)
    assert json.loads((tmp_path / "programs.json").read_text()) == json.loads(sample.read_text())


def test_a_record_of_an_earlier_release_has_the_last_label(tmp_path):
    shutil.copyfile(STORED / "programs-1.json", tmp_path / "programs.json")
    record = ProgramRecord.read(tmp_path)
    assert (record.last_label, record.preparation) == (digest_of("v2").hex(), None)


def test_a_report_is_read_with_further_fields_and_without_the_key():
    report = json.loads((STORED / "rollout-report-1.json").read_text())
    prepared = RolloutProgress(Preparation.PREPARED, 3, has_release=True)
    assert read_progress(report) == prepared
    assert read_progress({"rollout": [*prepared, "of a later release"]}) == prepared
    assert read_progress({}) == RolloutProgress()


def test_a_report_has_the_needed_levels():
    report = json.loads((STORED / "rollout-report-2.json").read_text())
    serving = RolloutProgress(has_release=True, needed_levels=[["Shop", 2, 0]])
    assert read_progress(report) == serving
