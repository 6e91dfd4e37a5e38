"""A few histories with a divergence pass. ``python -m tests.lifecycle`` runs many others."""

from __future__ import annotations

import pytest

from consensus.testing.lifecycle import History
from tests.lifecycle.divergences import histories
from tests.lifecycle.divergences.search import Divergences

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "history",
    [
        pytest.param(histories.ONE_DIFFERS, id="one differs"),
        pytest.param(histories.ALL_DIFFER, id="all differ"),
        pytest.param(histories.SNAPSHOT_BEFORE_THE_SPLIT, id="snapshot before the split"),
        pytest.param(histories.SNAPSHOT_AFTER_THE_CHOICE, id="snapshot after the choice"),
    ],
)
def test_a_confirmed_divergence_causes_no_contradiction_and_no_loss(history: History) -> None:
    result = Divergences().replay(history)
    assert result.violation is None
    assert result.counts["event divergence confirmed"]
