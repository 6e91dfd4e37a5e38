"""``programs.json`` of format 1 guides the replays of the sample of a switch."""

import shutil
import subprocess
from pathlib import Path

import pytest

from consensus import ConfigError, Replay
from consensus.storage.program_record import ProgramRecord, is_same_program
from tests.consensus.deployment.switch.programs import on_disk

STORED = Path(__file__).parents[1] / "stored"


def test_a_replay_does_not_cross_the_recorded_change(tmp_path):
    subprocess.run(["tar", "-xf", STORED / "switch-1.tar.xz", "-C", tmp_path], check=True)
    directory = tmp_path / "finished"
    shutil.copyfile(STORED / "programs-1.json", directory / "programs.json")
    record = ProgramRecord.read(directory)
    begin_index = record.periods[-1].after_index
    assert record.switches[begin_index] == ("v1", "v2", False, begin_index)
    with pytest.raises(ConfigError, match="another program has run"):
        Replay(on_disk("v2", 2, convert="100")(), directory, index=begin_index)


def test_further_parts_count_only_between_programs_that_have_them(tmp_path):
    """The sample is of the group in ``test_installed_program``, before and after its upgrade."""
    shutil.copyfile(STORED / "programs-further-parts-1.json", tmp_path / "programs.json")
    former, upgraded = (period.program for period in ProgramRecord.read(tmp_path).periods)
    changed = upgraded | {"further parts": "0" * 16}
    assert is_same_program(former, upgraded) and is_same_program(former, changed)
    assert not is_same_program(upgraded, changed)
