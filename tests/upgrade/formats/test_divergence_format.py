"""``divergence.json``, and the key ``standing`` of a report."""

import json
import shutil
from pathlib import Path

import pytest

from consensus import StorageError
from consensus.services.checks.divergence.record import FILE, DivergenceRecord
from consensus.services.reports.standing import Split, Standing, Trust, standing_of

SAMPLE = Path(__file__).parents[1] / "stored" / "divergence-1.json"
CAUSE = "the state differs between members at index 7: Shop.total on a is not as on b or c"
SPLIT = Split(2, True, "b", 9, ("a", "b", "c"), CAUSE, "Shop.total")


def test_the_stored_record_is_read_and_written_unchanged(tmp_path):
    shutil.copy(SAMPLE, tmp_path / FILE.name)
    record = FILE.read(tmp_path, DivergenceRecord.from_json)
    assert record == (Trust.OUTVOTED, SPLIT, True, 8, CAUSE, "Shop.total", 1_800_000_000_000)
    FILE.write(tmp_path, record.to_json())
    assert json.loads((tmp_path / FILE.name).read_text()) == json.loads(SAMPLE.read_text())


@pytest.mark.parametrize(
    "change", [('"format": 1', '"format": 2'), ("outvoted", "outv0ted"), ("}", "")]
)
def test_an_unreadable_record_does_not_count_as_trust(tmp_path, change):
    (tmp_path / FILE.name).write_text(SAMPLE.read_text().replace(*change))
    with pytest.raises(StorageError, match="start the member and rebuild it"):
        FILE.read(tmp_path, DivergenceRecord.from_json)


def test_a_report_may_have_no_standing_or_further_fields():
    assert standing_of({}) == Standing()
    split = [2, True, "b", 9, ["a", "b", "c"], CAUSE, "Shop.total", "later"]
    report = {"standing": ["unverified", split, False, True, "later"]}
    assert standing_of(report) == (Trust.UNVERIFIED, SPLIT, False, True)
