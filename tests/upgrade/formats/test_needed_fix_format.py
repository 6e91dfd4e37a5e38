"""The key ``needed_fix`` of ``group.json``.

In the sample, the command at index 7 has halted the member, whose state could not be stored.
"""

import json
import shutil
from pathlib import Path

from consensus.services.checks.fixes import FixRecord
from consensus.services.reports.table import ReportTable

SAMPLE = Path(__file__).parents[1] / "stored" / "group-needed-fix-1.json"


def loaded_record(directory):
    table, record = ReportTable("a"), FixRecord()
    table.load(directory)
    record.load(directory, table.needed_fix)
    return record


def test_a_halt_is_kept_until_its_command_has_been_applied(tmp_path):
    shutil.copyfile(SAMPLE, tmp_path / "group.json")
    record = loaded_record(tmp_path)
    assert record.is_expected
    assert record.fields(6, is_unstorable=True) == json.loads(SAMPLE.read_text())["needed_fix"]
    assert record.fields(7, is_unstorable=False) == {}


def test_a_file_of_an_earlier_release_expects_no_fix(tmp_path):
    earlier = json.loads(SAMPLE.read_text())
    del earlier["needed_fix"]
    (tmp_path / "group.json").write_text(json.dumps(earlier))
    assert not loaded_record(tmp_path).is_expected
