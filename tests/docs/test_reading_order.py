"""The procedures for a group work from the top of their pages to the bottom."""

import contextlib

import pytest

from tests.examples.reader import Reader, copy_shop

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def test_hosting_and_then_backup(tmp_path):
    copy_shop(tmp_path)
    with contextlib.closing(Reader(tmp_path)) as reader:
        for title in "Serve it", "Web applications", "Operations":
            reader.follow("PRODUCTION", title)
        reader.follow("BACKUP")
        assert not list(tmp_path.glob("m?.raftyard"))
        assert reader.run("raftyard query available item=tea") == "10\n"
