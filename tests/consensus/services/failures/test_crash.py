"""The crash of a test's member writes no more than a process that is killed."""

import pytest

from consensus.engines.native.log_writer import LogWriter
from consensus.services.failures.decisions import Decisions
from consensus.testing import ReplicaGroup
from tests.consensus.services.failures.machines import Shelf


@pytest.mark.parametrize("crash", [False, True])
def test_only_a_clean_stop_records_how_far_the_member_has_come(tmp_path, monkeypatch, crash):
    calls = set()

    def store_steps(self, applied_max):
        calls.add("notes")
        yield None

    with ReplicaGroup(Shelf, parent=tmp_path) as group:
        group.proxy(Shelf, member="a").add("one")
        monkeypatch.setattr(LogWriter, "tick", lambda _: None)
        monkeypatch.setattr(LogWriter, "store_commit_index", lambda _: calls.add("commit index"))
        monkeypatch.setattr(Decisions, "store_steps", store_steps)
        # As if the log had commands that the member has not applied.
        group.replicas["a"]._started().read(
            lambda runner: setattr(runner.node._applier, "delivered_index", 0)
        )
        group.stop("a", crash=crash)
        assert calls == (set() if crash else {"commit index", "notes"})
