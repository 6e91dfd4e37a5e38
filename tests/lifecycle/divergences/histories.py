"""Histories that expose the planted defects."""

from __future__ import annotations

import time

from consensus.testing.lifecycle import History, Setup, Step
from consensus.testing.lifecycle.registry import operation
from consensus.testing.lifecycle.run import Run
from tests.lifecycle.divergences.search import MACHINES


@operation(0)
def await_comparisons(run: Run) -> None:
    """Let enough time pass for the members to confirm a difference."""
    for _ in range(6):
        run.timeline.advance(2)
        time.sleep(2 * run.election_s)


LONELY_MEMBER = History(
    Setup(),
    [
        Step("command", machine="Shop", method="order", arguments={"customer": "a"}, timeout_s=30),
        Step("stop", member=1, stay_down=True),
        Step("stop", member=2, stay_down=True),
        Step("await_comparisons"),
    ],
)
ONE_DIFFERS = History(Setup(MACHINES), [Step("mark", member=2), Step("compare", turns=6)])
ALL_DIFFER = History(
    Setup(MACHINES),
    [
        Step("mark", member="all"),
        Step("compare", turns=6),
        Step("stop", member="all"),
        Step("compare", turns=3),
    ],
)
_UPGRADE = [
    Step("publish", change="constant"),
    Step("mark", member="all"),
    Step("upgrade", member=2),
]
_ORDERS = [Step("command", machine="Till", method="order", arguments={"item": 1})] * 15
_END = Step("end_rollout", goes_back=False)
SNAPSHOT_BEFORE_THE_SPLIT = History(
    Setup(MACHINES, snapshot_entries=3), [*_UPGRADE, *_ORDERS, Step("compare", turns=6), _END]
)
"""A member that waits for a switch receives a snapshot before anybody knows of the difference."""
SNAPSHOT_AFTER_THE_CHOICE = History(
    Setup(MACHINES, snapshot_entries=10),
    [*_UPGRADE, Step("compare", turns=6), Step("choose"), Step("compare"), *_ORDERS, _END],
)
"""That member has stopped with its own state, which a snapshot then replaces."""
