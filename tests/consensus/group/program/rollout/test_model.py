import pytest

from consensus.group.program.rollout import rules as rollout_rules
from consensus.group.program.switch import rules
from tests.consensus.group.program.rollout.model import walk

pytestmark = pytest.mark.slow


def test_no_walk_breaks_an_invariant():
    counts = walk(range(60))
    assert all(counts[event] for event in ("finish", "abort", "drop", "ready", "former program"))


@pytest.mark.parametrize(
    ("module", "rule", "result", "violation", "seed"),
    [
        (rules, "may_send", True, "wrong state", 198),
        (rules, "has_never_applied_after", True, "wrong state|lost an acknowledged", 85),
        (rules, "have_promised", True, "wrong state|lost an acknowledged", 83),
        (rules, "takes_handover", False, "stuck", 2),
        (rollout_rules, "idle_voters", [], "ready too early", 36),
        (rollout_rules, "has_new_label", True, "without a majority of new programs", 60),
        (rollout_rules, "abort_cause", None, "stuck", 0),
        (rollout_rules, "droppable_after", 0, "need the former program", 0),
    ],
)
def test_a_walk_finds_a_missing_rule(monkeypatch, module, rule, result, violation, seed):
    """If the model changes, the search goes on after ``seed``, and only takes longer."""
    monkeypatch.setattr(module, rule, lambda *_, **__: result)
    with pytest.raises(AssertionError, match=violation):
        walk(range(seed, seed + 2000))
