"""The histories of the planted defects pass. ``python -m tests.lifecycle`` runs many others."""

from __future__ import annotations

import pytest

from consensus.testing.lifecycle import History
from tests.lifecycle.rollouts import histories
from tests.lifecycle.rollouts.search import Rollouts


@pytest.mark.slow
@pytest.mark.parametrize(
    ("history", "event"),
    [
        (histories.SOURCE_NEEDS_LOG, "blocked member kept its log"),
        (histories.THREE_LABELS, "rollout paused"),
        (histories.CRASH_IN_PAUSE, "former program started"),
        (histories.ROLLBACK_PAST_SCRIPT, "rollout ended"),
        (histories.ROWS_CHANGE_IN_PAUSE, "history with a row migration"),
    ],
    ids=[
        "source needs its log",
        "three labels",
        "crash in a pause",
        "rollback past a script",
        "rows change in a pause",
    ],
)
def test_the_rules_prevent_a_loss_and_an_outage(history: History, event: str) -> None:
    result = Rollouts().replay(history)
    assert result.violation is None
    assert result.counts[f"event {event}"]
