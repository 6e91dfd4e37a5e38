"""The lifecycle test finds defects of priorities and of scheduled backups."""

import pytest

from consensus.backup.series import BackupSeries
from consensus.engines.native.priority import LeaderPriority
from consensus.testing.lifecycle import History, Lifecycle, Setup, Step, Subject
from statemachines import Counter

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
