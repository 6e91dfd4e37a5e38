"""A command that finds no writable temporary directory says so in one line."""

import tempfile

import pytest
from click.testing import CliRunner

from consensus.cli import main


@pytest.mark.parametrize("command", [["check", "--against", "."], ["label"]])
def test_the_error_names_the_variable(command, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(tempfile, "tempdir", None)
    monkeypatch.setattr(tempfile, "_candidate_tempdir_list", lambda: [str(tmp_path / "missing")])
    result = CliRunner().invoke(main, [*command, "statemachines:Counter"])
    (line,) = result.output.splitlines()
    assert result.exit_code == 1 and "Set TMPDIR" in line
