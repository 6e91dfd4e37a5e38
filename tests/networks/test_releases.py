"""Clients and members of the previous release work with those of this one."""

import pytest

from tests.networks.cells import LARGE_BYTES, LIBRARIES, assert_sent_once, running_site
from tests.upgrade.releases import PRESENT, previous_release

pytestmark = pytest.mark.slow


def test_an_old_client_uploads_to_a_new_member(tmp_path):
    with running_site(tmp_path, previous_release(), PRESENT) as cell:
        for row in "async_client", "sync_client":
            assert_sent_once(cell(row, "uplink", size=LARGE_BYTES), LARGE_BYTES)


def test_a_new_client_works_with_an_old_member(tmp_path):
    with running_site(tmp_path, PRESENT, previous_release()) as cell:
        for row in LIBRARIES:
            assert cell(row, "fast", size=LARGE_BYTES)["error"] == ""
