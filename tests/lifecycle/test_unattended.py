"""The lifecycle test finds defects of priorities and of scheduled backups."""

import pytest

from consensus.backup.series import BackupSeries
from consensus.engines.native.priority import LeaderPriority
from consensus.hosting.runner import Runner
from consensus.member.node import Node
from consensus.testing.lifecycle import History, Lifecycle, Setup, Step, Subject, unattended
from consensus.testing.lifecycle.faults import lose_disk
from consensus.testing.lifecycle.registry import operation
from statemachines import Counter
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

ADD = Step("command", machine="Counter", method="add", arguments={"amount": 1})
PRIORITY = History(Setup(), [ADD, Step("set_priority", member=2), ADD])
BACKUPS = History(Setup(), [Step("schedule_backups"), ADD, Step("backup"), Step("restore"), ADD])


def test_a_priority_without_effect_is_found(monkeypatch):
    monkeypatch.setattr(LeaderPriority, "_transfer", lambda self: None)
    # If the member wins an election on a busy host, the next history has another chance.
    violations = (Lifecycle(Subject(Counter)).replay(PRIORITY, 3).violation for _ in range(10))
    assert any(each and each.kind == "priority is not followed" for each in violations)


def test_the_deletion_of_a_former_groups_backups_is_found(monkeypatch):
    def prune_directory(self, keep):
        for path in self._directory.glob("*.backup"):
            if path.name not in [file.name for file in self._files[-keep:]]:
                path.unlink()

    monkeypatch.setattr(BackupSeries, "prune", prune_directory)
    violation = Lifecycle(Subject(Counter)).replay(BACKUPS).violation
    assert violation.kind == "backup of a former group was deleted"


@operation(0)
def lose_disk_before_first_backup(run):
    """Let an isolated member save its first scheduled backup from an empty directory."""
    run.group.partition("a")
    record_backup = unattended.schedule_backups(run)
    lose_disk(run)
    wait_until_sync(lambda: unattended._arguments(run).files("a"), 60)
    record_backup()


def backup_after_disk_loss(monkeypatch, founders):
    monkeypatch.setattr(unattended, "KEEP", 1000)
    add = Step("command", machine="Counter", method="add", arguments={"amount": 1}, timeout_s=30)
    steps = [add, Step("settle"), Step("lose_disk_before_first_backup")]
    return Lifecycle(Subject(Counter)).replay(History(Setup(founders=founders), steps)).violation


def test_the_backup_of_a_second_group_is_not_attributed_to_the_first(monkeypatch):
    assert backup_after_disk_loss(monkeypatch, founders=1) is None


def test_the_backup_of_a_member_without_its_groups_state_is_found(monkeypatch):
    async def wait_unless_empty(self, timeout_s):
        if self.node.engine.has_state:
            await wait_for_state(self, timeout_s)

    async def take_unchecked_snapshot(self):
        return await self._applier.run_between_batches(self._snapshots.frozen_steps())

    wait_for_state = Runner.wait_for_state
    monkeypatch.setattr(Runner, "wait_for_state", wait_unless_empty)
    monkeypatch.setattr(Node, "take_snapshot", take_unchecked_snapshot)
    assert backup_after_disk_loss(monkeypatch, founders=3).kind == "incomplete backup"
