"""The optional keys of ``identity.json`` and ``group.json`` keep their meaning."""

import contextlib
import shutil
from pathlib import Path

from consensus.group.reports.table import ReportTable
from consensus.storage.directory import DataDirectory

STORED = Path(__file__).parents[1] / "stored"


def test_the_identity_has_releases_a_forced_term_and_a_lost_directory(tmp_path):
    shutil.copy(STORED / "identity-1.json", tmp_path / "identity.json")
    expected = {"engine": "native", "version": 1, "member": "a"}
    with contextlib.closing(DataDirectory(tmp_path, expected, data="*.wal")) as directory:
        assert directory.releases == {"b": "0.2.0", "c": "0.3.0"}
        assert (directory.forced_term, directory.replaces_lost) == (2, "b")


def test_the_reports_have_the_index_of_a_clean_stop(tmp_path):
    shutil.copy(STORED / "group-1.json", tmp_path / "group.json")
    table = ReportTable("a")
    table.load(tmp_path)
    assert table.stopped_at == 7
