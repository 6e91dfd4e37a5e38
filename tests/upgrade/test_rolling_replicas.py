"""A group with a table, timers, a consumer and SQLite is upgraded under load."""

import subprocess

import pytest

from tests.upgrade.releases import PRESENT
from tests.upgrade.replicas import Group
from tests.waiting import wait_until_sync

RESTARTS = [(0, True), (0, False), (1, True), (2, True), (0, False), (0, True)]
"""Each member's number, and whether it starts with the present release. One member goes back, and
an old member catches up from an upgraded leader."""


pytestmark = pytest.mark.slow


@pytest.mark.drill("UPGRADING.md#rolling-upgrade", "release-waits")
@pytest.mark.parametrize("label", ["", "v1"])
def test_no_call_is_lost(tmp_path, monkeypatch, previous, label):
    monkeypatch.setenv("LABEL", label)
    with Group(tmp_path) as group:
        group.start(previous, 0, 1, 2)
        for number, is_upgraded in RESTARTS:
            group.all_serve()
            group.stop(number)
            group.start(PRESENT if is_upgraded else previous, number)
        group.all_serve()
        wait_until_sync(group.has_finished, 90)
        group.stop(0)
        _, error = group.launch(0, previous, stderr=subprocess.PIPE).communicate(timeout=100)
    assert "later release" in error  # the group was activated
