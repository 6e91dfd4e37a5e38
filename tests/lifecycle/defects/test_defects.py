"""The generated histories find each planted defect of the framework that is no known gap."""

from __future__ import annotations

import pytest

from consensus.testing.lifecycle import History, check_lifecycle
from tests.lifecycle.defects import histories
from tests.lifecycle.defects.search import SEEDS, TESTS, findings
from tests.lifecycle.defects.table import DEFECTS, DOUBLED_CALL, LOST_TIMERS, Defect
from tests.lifecycle.shop import Shop
from tests.mutation import Mutant, applied

OF_USERS = [DOUBLED_CALL, LOST_TIMERS]
"""The defects that the defaults of ``check_lifecycle`` must find."""
OTHERS = [defect for defect in DEFECTS if defect.mutant not in OF_USERS and not defect.gap]


def test_each_defect_fits_the_code() -> None:
    for defect in DEFECTS:
        with applied(defect.mutant):  # raises if the piece of code has changed
            pass


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("defect", OTHERS, ids=lambda defect: defect.mutant.name)
def test_a_fixed_seed_finds_the_defect(defect: Defect) -> None:
    seeds = [*SEEDS[defect.seed :], *SEEDS[: defect.seed]]
    assert next(findings(defect.mutant, defect.test, seeds, defect.history), None)


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("test", "history"),
    [
        ("ledger", histories.UNSTORABLE_ROW),
        ("shop", histories.OLD_READ_INDEX),
        ("switches", histories.ONLY_LEADER_MIGRATES),
        ("switches", histories.SLOW_FAILING_TRIAL),
    ],
)
def test_a_fixed_history_passes_without_its_defect(test: str, history: History) -> None:
    assert TESTS[test]().replay(history).violation is None


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("mutant", OF_USERS, ids=lambda mutant: mutant.name)
def test_the_default_seeds_of_a_user_find_the_defect(mutant: Mutant) -> None:
    with applied(mutant), pytest.raises(AssertionError, match="has found it"):
        check_lifecycle(Shop, shrink_s=0)
