"""``initial.json`` of format 1 gives a program the state in which its log began."""

import shutil
from pathlib import Path

from consensus.deployment.initial_states import FILE, InitialStates
from tests.upgrade.switch_samples import LABEL, SOURCE, installed, opened
from tests.waiting import wait_until_sync

SAMPLE = Path(__file__).parents[1] / "stored" / "initial-1.json"


def test_a_member_begins_with_the_stored_state(tmp_path):
    program = installed(tmp_path, SOURCE)
    with opened(data := tmp_path / "data", program) as (replica, _):
        wait_until_sync(lambda: replica.report().label == LABEL, 30)
        crashed = shutil.copytree(
            data, tmp_path / "crashed", ignore=shutil.ignore_patterns("*.tmp")
        )
    shutil.copy(SAMPLE, crashed / FILE.name)
    with opened(crashed, program) as (_, counter):
        assert counter.add() == 42


def test_a_damaged_state_is_not_used(tmp_path, caplog):
    text = SAMPLE.read_text()
    at = text.index('["') + 12
    (tmp_path / FILE.name).write_text(f"{text[:at]}{text[at].swapcase()}{text[at + 1 :]}")
    assert InitialStates.read(tmp_path) is None
    assert "ignored initial.json" in caplog.text
