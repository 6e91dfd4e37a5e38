"""The histories of the planted defects pass. ``python -m tests.lifecycle`` runs many others."""

from __future__ import annotations

import pytest

from consensus.deployment.rollout import rules
from consensus.testing.lifecycle import History, Setup, Step
from tests.lifecycle.rollouts import histories
from tests.lifecycle.rollouts.search import Rollouts


@pytest.mark.slow
@pytest.mark.parametrize(
    ("history", "event"),
    [
        (histories.SOURCE_NEEDS_LOG, "blocked member kept its log"),
        (histories.THREE_LABELS, "rollout paused"),
        (histories.CRASH_IN_PAUSE, "former program started"),
        (histories.INTERRUPTED_ROLLBACK, "prepared member ready"),
        (histories.ROLLBACK_PAST_SCRIPT, "rollout ended"),
        (histories.ROLLBACK_PAST_MISSED_MIGRATION, "label changed"),
        (histories.ROLLBACK_BEFORE_FINISH, "label changed"),
        (histories.ROWS_CHANGE_IN_PAUSE, "history with a row migration"),
        (histories.CRASHES_IN_ADOPTION, "label adopted"),
    ],
    ids=[
        "source needs its log",
        "three labels",
        "crash in a pause",
        "rollback of an interrupted rollout",
        "rollback past a script",
        "rollback past a missed migration",
        "rollback before Finish",
        "rows change in a pause",
        "crashes in an adoption",
    ],
)
def test_the_rules_prevent_a_loss_and_an_outage(history: History, event: str) -> None:
    result = Rollouts().replay(history)
    assert result.violation is None
    assert result.counts[f"event {event}"]


@pytest.mark.slow
def test_a_rollback_by_a_member_that_kept_its_program_is_found(monkeypatch) -> None:
    monkeypatch.setattr(rules, "has_new_label", lambda *_, **__: True)
    steps = [
        Step("publish", change="constant"),
        Step("roll", order=(0, 1), count=2),
        Step("command", machine="Till", method="sell", arguments={"item": 1}),
        Step("stop", member=2),
        Step("publish", change="former"),
        Step("roll", order=(0,), count=1),  # unlike "upgrade", it waits for a command afterwards
    ]
    violation = Rollouts().replay(History(Setup(("Till",)), steps)).violation
    assert violation and violation.kind == "switch without a majority of new programs"
