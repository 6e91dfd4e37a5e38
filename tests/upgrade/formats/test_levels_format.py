"""The field ``levels`` of Migrate and Finish. ``test_trial_format`` has the previous release.

``python -m tests.upgrade.formats.test_levels_format FILE.tar.xz`` writes the sample. Its newest
snapshot has the state of a correction's Begin, and its log has the rest of that switch and one
command.
"""

import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import mock

from tests.consensus.deployment.switch.programs import in_memory, with_factor
from tests.upgrade.switch_samples import opened
from tests.waiting import wait_until_sync

SAMPLE = Path(__file__).parents[1] / "stored" / "levels-1.tar.xz"


def wait_for_problem(replica, text):
    wait_until_sync(lambda: text in "".join(replica.status().problems), 60)


def test_a_member_with_the_migration_passes_both_steps(tmp_path):
    subprocess.run(["tar", "-xf", SAMPLE, "-C", tmp_path], check=True)
    with opened(tmp_path / "a", with_factor(in_memory, "v3", 100)) as (replica, shop):
        assert shop.prices() == [100, 2]
        *_, migrate, finish = [each for each in replica.read_log() if each.kind == "switch"]
    assert migrate.arguments["levels"] == [["Shop", 1, 0]]
    assert finish.arguments["levels"] == [["Shop", 2, 0]]


def test_a_member_whose_migration_fails_is_blocked_before_finish(tmp_path):
    subprocess.run(["tar", "-xf", SAMPLE, "-C", tmp_path], check=True)
    with opened(tmp_path / "a", with_factor(in_memory, "v3", None), trial_timeout_s=0) as (a, _):
        wait_for_problem(a, "no member that answers has the group's migrated state")
        finish = [each for each in a.read_log() if each.kind == "switch"][-1]
        assert a.status().paused_index == finish.index


def write_sample(path):
    with tempfile.TemporaryDirectory() as directory:
        data = Path(directory, "a")
        with opened(data, in_memory("v1", 1)) as (replica, shop):
            shop.sell()
            replica.begin_switch("v2")
        with opened(data, with_factor(in_memory, "v2", None), trial_timeout_s=0) as (replica, _):
            wait_for_problem(replica, "corrected program")
            replica.begin_switch("v3")
        keep_log = mock.patch("consensus.member.attachment.Attachment.save_state")
        with keep_log, opened(data, with_factor(in_memory, "v3", 100)) as (_, shop):
            shop.sell()
        subprocess.run(["tar", "-cSJf", Path(path).absolute(), "-C", directory, "."], check=True)


if __name__ == "__main__":
    write_sample(sys.argv[1])
