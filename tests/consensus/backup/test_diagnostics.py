"""The traceback of a failed command, and the metrics of sizes and latency."""

import pytest
from prometheus_client.parser import text_string_to_metric_families

from consensus import (
    CommandFailed,
    MethodMachine,
    Refused,
    SyncClient,
    command,
    proxy,
    with_options,
)
from consensus.launcher.ports import free_addresses
from tests.consensus.backup.machines import Diary
from tests.consensus.services.failures.machines import Table


class Hooks(MethodMachine):
    @command
    def add(self) -> None:
        self.hook = lambda: None


def test_an_error_after_the_command_has_no_empty_traceback(member):
    replica, hooks = member(Hooks())
    with replica, pytest.raises(TypeError, match=r"cannot store Hooks\.hook") as raised:
        hooks.add()
    assert not hasattr(raised.value, "__notes__")


def test_the_caller_gets_the_traceback_and_the_state_does_not(member, tmp_path):
    (address,) = free_addresses(1)
    replica, own = member(Diary(), client_address=address)
    with replica, SyncClient(address) as client:
        remote = proxy(client, Diary, timeout_s=60)
        for diary in (own, with_options(own, idempotency_key="k"), remote):
            with pytest.raises(LookupError) as raised:
                diary.tear_out(7)
            assert isinstance(raised.value, CommandFailed)
            (note,) = raised.value.__notes__
            assert "in tear_out" in note.splitlines()[1]
            assert "Caused by IndexError" in note
            assert "del self.pages[number]" in note
            assert "hidden-7" not in note
        with pytest.raises(Refused) as refused:
            remote.write("")
        assert not hasattr(refused.value, "__notes__")
        replica.backup(tmp_path / "backup")
    saved = (tmp_path / "backup").read_bytes()
    assert b"no such page" in saved, "the result is kept for a repeated call"
    assert b"machines.py" not in saved


def metrics_of(replica):
    families = text_string_to_metric_families(replica.metrics())
    return {each.name.removeprefix("raftyard_"): each.value for f in families for each in f.samples}


def test_metrics_of_sizes_and_calls(member):
    replica, diary = member(Diary())
    with replica:
        assert "snapshot_age_seconds" not in metrics_of(replica)
        for _ in range(3):
            diary.write("x" * 10_000)
        diary.texts()
        replica.save_snapshot()
        found = metrics_of(replica)
    assert (found["call_seconds_count"], found["query_seconds_count"]) == (3, 1)
    assert found["call_seconds_sum"] > 0
    assert 10_000 < found["state_bytes"] == found["snapshots_bytes"] < found["log_bytes"]
    assert found["snapshot_age_seconds"] >= 0


def test_the_size_of_a_state_on_disk(member):
    replica, table = member(Table())
    with replica:
        table.add("x" * 500_000)
        assert metrics_of(replica)["state_bytes"] > 500_000
