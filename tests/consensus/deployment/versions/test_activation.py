"""A group activates a release at one index, and only when all its members run that release."""

import pytest

from consensus import MethodMachine, Replay, StorageError, Table, command, context, query, read_log
from consensus.deployment.versions import activation
from consensus.errors import Halted
from consensus.problems import Code
from consensus.runtime.releases import NEWEST_RELEASE, release_name
from consensus.testing.machines import RecordingMachine
from tests.logs import capture_logs
from tests.waiting import wait_until_sync

OLD = (0, 12)
NEW = NEWEST_RELEASE


class Journal(MethodMachine, label=""):  # the step that gives a label would activate a release
    def __init__(self):
        self.rows = Table()

    @command
    def write(self):
        self.rows[len(self.rows)] = context.release()
        return context.release()

    @query
    def read(self):
        return list(self.rows.values())


def announce(monkeypatch, release):
    """Let the members that connect from now on name this release."""
    monkeypatch.setattr("consensus.transport.peer.__version__", release)


def states(group):
    return [group.proxy(Journal, member=name).read() for name in group.replicas]


def test_a_new_group_activates_with_its_first_command_and_no_further_entry(replica_group):
    group = replica_group(Journal)
    wait_until_sync(lambda: group.replicas["a"].report().active_release == release_name(NEW), 30)
    assert group.proxy(Journal, member="c").write() == NEW
    group.restart(crash=True)
    assert states(group) == [[NEW]] * 3
    (logged,) = read_log(group._directory / "a")
    assert (logged.index, logged.name) == (1, "Journal.write")


def test_the_last_upgrade_activates_and_a_replay_has_the_same_results(replica_group, monkeypatch):
    monkeypatch.setattr(activation, "REPORT_AFTER_S", 0)
    announce(monkeypatch, "0.12.0")
    group = replica_group(Journal)
    journal = group.proxy(Journal)
    assert journal.write() == OLD
    (warning,) = group.replicas["a"].status().problems
    assert "waits for b (runs 0.12.0), c (runs 0.12.0)" in warning
    assert group.replicas["a"].health().healthy
    monkeypatch.undo()
    group.restart("b")
    assert group.proxy(Journal, member="a").write() == OLD
    group.restart("c")
    wait_until_sync(lambda: group.proxy(Journal, member="a").write() == NEW, 30)
    expected = journal.read()
    for crash in True, False:
        group.restart(crash=crash)
        assert states(group) == [expected] * 3
    with Replay(Journal(), group._directory / "a", index=1) as replay:
        list(replay)
        assert replay.machine.read() == expected


def test_a_mixed_group_activates_the_latest_release_that_all_run(replica_group, monkeypatch):
    announce(monkeypatch, "0.12.0")
    group = replica_group(Journal)
    wait_until_sync(lambda: group.proxy(Journal).write() == OLD, 30)
    monkeypatch.undo()
    group.restart(crash=True)
    wait_until_sync(lambda: group.proxy(Journal).write() == NEW, 30)
    assert all(OLD in releases and releases[-1] == NEW for releases in states(group))


@pytest.mark.slow
def test_a_member_that_has_not_started_disables_nothing(replica_group, tmp_path):
    group = replica_group(Journal)
    journal, replica = group.proxy(Journal), group.replicas["a"]
    journal.write()
    replica.add_member("d", "127.0.0.1:1", learner=True)
    assert journal.write() == NEW
    replica.backup(tmp_path / "backup")
    group.restore(tmp_path / "backup")
    assert group.proxy(Journal).read() == [NEW, NEW]


def test_a_member_of_the_release_before_is_refused_afterwards(replica_group, monkeypatch):
    group = replica_group(Journal)
    group.proxy(Journal).write()
    group.settle()
    group.stop("c")
    announce(monkeypatch, "0.12.0")
    with capture_logs() as logs:
        group.start("c", wait=False)
        refusal = f"c runs Raftyard 0.12.0, and the group has activated {release_name(NEW)}"
        wait_until_sync(lambda: any(refusal in each.get("reason", "") for each in logs), 30)
    group.stop("c")


@pytest.mark.slow
def test_a_member_without_a_state_reports_no_release(replica_group, monkeypatch):
    monkeypatch.setattr(activation, "REPORT_AFTER_S", 0)
    group = replica_group(Journal)
    wait_until_sync(lambda: group.proxy(Journal).write() == NEW, 30)
    group.settle()
    group.stop("a")
    group.stop("b")
    group.replicas["c"]._started().read(
        lambda runner: runner.node.group.parts.state.rebuild("test")
    )

    def codes():
        return [problem.code for problem in group.replicas["c"].status().problems]

    wait_until_sync(lambda: Code.STATE_DISCARDED in codes(), 30)
    assert Code.RELEASE_WAITS not in codes()
    assert group.replicas["c"].report().active_release == ""
    group.stop("c")
    expected = {Code.STATE_DISCARDED, Code.RELEASE_WAITS}
    assert {problem.code for problem in group.problems()} <= expected


def test_a_later_release_is_refused_with_a_remedy():
    with pytest.raises(StorageError, match=r"activated Raftyard 9\.0.*data are intact"):
        activation.supported((9, 0))


def test_a_plain_machine_receives_no_header_after_a_rebuild(replica_group):
    group = replica_group(RecordingMachine)
    group.callers["a"][0].propose(b"before")
    group.settle()
    with pytest.raises(Halted):
        group.replicas["b"].rebuild()
    group.stop("b")
    assert {problem.code for problem in group.problems()} <= {Code.OTHER}
    machine = RecordingMachine()
    group.start("b", machines=[lambda: machine])
    group.callers["b"][0].propose(b"after")
    assert machine.discarded
    assert machine.commands == [b"before", b"after"]
