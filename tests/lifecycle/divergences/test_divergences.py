"""A few histories with a divergence pass. ``python -m tests.lifecycle`` runs many others."""

from __future__ import annotations

import pytest

from consensus.testing.lifecycle import History
from tests.lifecycle.divergences import histories
from tests.lifecycle.divergences.search import Divergences

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "history",
    [histories.ONE_DIFFERS, histories.ALL_DIFFER, histories.ONE_WAITS],
    ids=["one differs", "all differ", "one waits"],
)
def test_a_confirmed_divergence_causes_no_contradiction_and_no_loss(history: History) -> None:
    result = Divergences().replay(history)
    assert result.violation is None
    assert result.counts["event divergence confirmed"]
