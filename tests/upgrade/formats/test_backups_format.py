"""A member continues the series of backups that ``backups.json`` lists."""

from pathlib import Path

import pytest

from consensus.backup.series import BackupSeries
from consensus.errors import StorageError

SAMPLE = Path(__file__).parents[1] / "stored" / "backups-1.json"
NAMES = "20300101T000000Z-a-5f0c2a1e.backup", "20300101T010000Z-a-09b7d3c4.backup"


def test_the_listed_files_have_their_order_and_times(tmp_path):
    saved = tmp_path / "saved"
    saved.mkdir()
    for name in NAMES:
        (saved / name).touch()
    listed = SAMPLE.read_text().replace("/var/backups/shop", str(saved))
    (tmp_path / "backups.json").write_text(listed)
    series = BackupSeries(saved, "a", tmp_path, forced_term=2)
    assert series.latest() == (NAMES[1], 1893459600000)
    series.prune(keep=1)
    assert [path.name for path in saved.iterdir()] == [NAMES[1]]


def test_the_listed_mount_point_is_required(tmp_path):
    saved = tmp_path / "saved"
    saved.mkdir()
    data = tmp_path / "data"
    data.mkdir()
    listed = SAMPLE.with_name("backups-2.json").read_text()
    (data / "backups.json").write_text(listed.replace("/var/backups/shop", str(saved)))
    with pytest.raises(StorageError, match="no volume is mounted"):
        BackupSeries(saved, "a", data, forced_term=2).begin(0)
