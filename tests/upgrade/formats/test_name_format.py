"""Stored data with the step Name, and with the code's hashes in ``programs.json``, open.

``python -m tests.upgrade.formats.test_name_format FILE.tar.xz`` writes such a sample.
"""

import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import mock

from tests.upgrade.switch_samples import LABEL, SOURCE, installed, opened
from tests.waiting import wait_until_sync

SAMPLE = Path(__file__).parents[1] / "stored" / "name-1.tar.xz"


def test_the_commands_before_and_after_the_step_are_replayed(tmp_path):
    subprocess.run(["tar", "-xf", SAMPLE, "-C", tmp_path], check=True)
    with opened(tmp_path / "crashed", installed(tmp_path, SOURCE)) as (replica, counter):
        assert counter.add() == 3
        assert replica.report().label == LABEL
        steps = [entry.arguments for entry in replica.read_log() if entry.kind == "switch"]
    assert steps == [{"action": "name", "label": LABEL, "after": 0}]


def write_sample(path):
    keep_log = mock.patch.multiple(
        "consensus.member.attachment.Attachment",
        save_state=mock.AsyncMock(),
        save_up_to=mock.AsyncMock(),
    )
    with tempfile.TemporaryDirectory() as one, tempfile.TemporaryDirectory() as two, keep_log:
        data = Path(one, "crashed")
        unlabelled = SOURCE.replace("(MethodMachine)", '(MethodMachine, label="")')
        with opened(data, installed(Path(one), unlabelled)) as (_, counter):
            counter.add()
        with opened(data, installed(Path(two), SOURCE)) as (replica, counter):
            wait_until_sync(lambda: replica.report().label, 30)
            counter.add()
            print(replica.report().label)
        subprocess.run(["tar", "-cSJf", Path(path).absolute(), "-C", one, "crashed"], check=True)


if __name__ == "__main__":
    write_sample(sys.argv[1])
