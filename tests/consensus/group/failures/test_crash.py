"""The crash of a test's member writes no more than a process that is killed."""

import pytest

from consensus.engines.native.log_writer import LogWriter
from consensus.group.failures.resolver import Resolver
from consensus.testing import ReplicaGroup
from tests.consensus.group.failures.machines import Shelf


@pytest.mark.parametrize("crash", [False, True])
def test_only_a_clean_stop_records_how_far_the_member_has_come(tmp_path, monkeypatch, crash):
    calls, close_steps = set(), Resolver.close_steps
    with ReplicaGroup(Shelf, parent=tmp_path) as group:
        group.proxy(Shelf, member="a").add("one")
        monkeypatch.setattr(LogWriter, "tick", lambda _: None)
        monkeypatch.setattr(LogWriter, "store_commit_index", lambda _: calls.add("commit index"))
        monkeypatch.setattr(
            Resolver, "close_steps", lambda self: calls.add("notes") or close_steps(self)
        )
        group.stop("a", crash=crash)
        assert calls == (set() if crash else {"commit index", "notes"})
