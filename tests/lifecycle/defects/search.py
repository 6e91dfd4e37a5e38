"""Runs the histories of a generated test while a defect is planted."""

from __future__ import annotations

import functools
import time
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from consensus.testing.lifecycle import History, Lifecycle, Subject, Violation
from tests.lifecycle.bursts import WithBursts
from tests.lifecycle.defects.histories import Ledger
from tests.lifecycle.divergences.search import Divergences
from tests.lifecycle.machines import subjects
from tests.lifecycle.rollouts.search import Rollouts
from tests.lifecycle.shop import Shop
from tests.lifecycle.switches.search import Switches
from tests.mutation import Mutant, applied

SEEDS = range(30)
STEPS = 50
RECOVERY = 4
"""The guarantee that a group recovers. A timeout there says nothing about the planted defect."""
PATIENCE_S = 20

TESTS: dict[str, Callable[[], Lifecycle]] = {
    "shop": functools.cache(lambda: Lifecycle(Subject(Shop), patience_s=PATIENCE_S)),
    "bursts": functools.cache(lambda: WithBursts(Subject(Shop), patience_s=PATIENCE_S)),
    "ledger": functools.cache(lambda: Lifecycle(Subject(Ledger), patience_s=PATIENCE_S)),
    "machines": functools.cache(lambda: Lifecycle(*subjects(), patience_s=PATIENCE_S)),
    "switches": functools.cache(lambda: Switches(patience_s=PATIENCE_S)),
    "rollouts": functools.cache(lambda: Rollouts(patience_s=PATIENCE_S)),
    "divergences": functools.cache(lambda: Divergences(patience_s=PATIENCE_S)),
}
"""``check_lifecycle`` with two machines, and five kinds of ``python -m tests.lifecycle``."""


class Finding(NamedTuple):
    """A violation, with the histories and the CPU time since the beginning of the search."""

    seed: int | None
    """None for the history in the table."""
    histories: int
    cpu_s: float
    violation: Violation


def findings(
    mutant: Mutant, test: str, seeds: Iterable[int], history: History | None = None
) -> Iterator[Finding]:
    """Yield a finding for ``history`` and for each seed, if they expose the defect."""
    began_s = time.process_time()
    lifecycle = TESTS[test]()
    for histories, seed in enumerate([None, *seeds] if history else seeds, 1):
        with applied(mutant):
            result = lifecycle.replay(history) if seed is None else lifecycle.explore(seed, STEPS)
        if result.violation and result.violation.guarantee != RECOVERY:
            yield Finding(seed, histories, time.process_time() - began_s, result.violation)
