"""A group from before the previous release is upgraded while all its members are stopped."""

import pytest

from tests.upgrade.releases import PRESENT, RELEASE_0_5, RELEASE_0_11, released
from tests.upgrade.replicas import Group
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow


@pytest.mark.drill("OLDER_RELEASES.md#stop-upgrade-and-start")
@pytest.mark.parametrize("crashes", [False, True], ids=["shutdown", "crash"])
@pytest.mark.parametrize("commit", [RELEASE_0_5, RELEASE_0_11])
def test_an_older_group_opens_after_all_members_have_stopped(
    tmp_path, monkeypatch, commit, crashes
):
    monkeypatch.setenv("LABEL", "v1")
    with Group(tmp_path) as group:
        group.start(released(commit), 0, 1, 2)
        group.all_serve()
        for member in group.members.values():
            group.ask(member, "" if crashes else "pause")
        for number, member in [*group.members.items()]:
            if crashes:
                member.kill()
                member.wait()
            else:
                group.stop(number)
        group.start(PRESENT, 0, 1, 2)
        group.all_serve()
        wait_until_sync(group.has_finished, 90)
