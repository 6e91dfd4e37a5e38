"""Stored data with the section ``$switch``, and with steps and labels in the log, open.

``python -m tests.upgrade.formats.test_switch_format FILE.tar.xz`` writes such a sample. In
the second one, the header of an activation precedes each migration.
"""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import mock

import pytest

from tests.consensus.deployment.switch.programs import on_disk
from tests.upgrade.switch_samples import opened

STORED = Path(__file__).parents[1] / "stored"


@pytest.mark.parametrize(("place", "prices"), [("begun", [100]), ("finished", [100, 2])])
@pytest.mark.parametrize("sample", ["switch-1.tar.xz", "switch-2.tar.xz"])
def test_the_switch_continues(tmp_path, sample, place, prices):
    subprocess.run(["tar", "-xf", STORED / sample, "-C", tmp_path], check=True)
    with opened(tmp_path / place, on_disk("v2", 2, convert="100")) as (replica, shop):
        shop.sell()
        assert shop.prices() == [*prices, 2]
        log = replica.read_log()
    # While it replays the log, the leader may propose a step again, which has no effect.
    logged = [entry.arguments for entry in log if entry.kind == "switch"]
    steps = dict.fromkeys((step["action"], step["after"]) for step in logged)
    assert [action for action, _ in steps] == ["adopt", "finish", "begin", "migrate", "finish"]


def write_sample(path):
    with tempfile.TemporaryDirectory() as directory:
        begun = Path(directory, "begun")
        with opened(begun, on_disk("v1", 1)) as (replica, shop):
            shop.sell()
            replica.begin_switch("v2")
        finished = shutil.copytree(begun, Path(directory, "finished"))
        keep_log = mock.patch.multiple(
            "consensus.member.attachment.DurableAttachment",
            save_state=mock.AsyncMock(),
            save_up_to=mock.AsyncMock(),
        )
        with keep_log, opened(finished, on_disk("v2", 2, convert="100")) as (_, shop):
            shop.sell()
        subprocess.run(["tar", "-cSJf", Path(path).absolute(), "-C", directory, "."], check=True)


if __name__ == "__main__":
    write_sample(sys.argv[1])
