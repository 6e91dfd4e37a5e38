import pytest

from consensus.deployment.rollout import rules as rollout_rules
from consensus.deployment.switch import rules
from tests.consensus.deployment.rollout.model import walk
from tests.mutation import Mutant

pytestmark = pytest.mark.slow


def test_no_walk_breaks_an_invariant():
    counts = walk(range(150))
    steps = {*rules.Action} - {rules.Action.NAME}  # the model's groups have labels
    assert all(counts[event] for event in (*steps, "drop", "ready", "former program"))
    assert counts["rows compared"] and counts["former report"]


@pytest.mark.parametrize(
    ("module", "rule", "result", "violation", "seed"),
    [
        (rules, "may_send", True, "wrong state", 331),
        (rules, "has_never_applied_after", True, "wrong state|lost an acknowledged", 7),
        (rules, "have_promised", True, "wrong state|lost an acknowledged", 57),
        (rules, "takes_handover", False, "stuck", 4),
        (rules, "has_leaders_levels", True, "other migrations", 12),
        (rules, "may_finish", True, "before a majority has saved", 0),
        (rules, "may_adopt", False, "stuck", 12),
        (rules, "accepts_learner_commands", True, "need the former program", 0),
        (rules, "fails_trial", False, "despite a failed check", 1406),
        (rules, "differing_tables", [], "gets other rows", 0),
        (rollout_rules, "idle_voters", [], "ready too early", 3),
        (rollout_rules, "has_new_label", True, "without a majority of new programs", 1013),
        (rollout_rules, "needs_restart", False, "hangs", 0),
        (rollout_rules, "_can_spare", True, "its vote is needed", 0),
        (rollout_rules, "abort_cause", None, "stuck", 4),
        (rollout_rules, "droppable_after", 0, "need the former program", 15),
    ],
)
def test_a_walk_finds_a_missing_rule(monkeypatch, module, rule, result, violation, seed):
    """If the model changes, the search goes on after ``seed``, and only takes longer."""
    monkeypatch.setattr(module, rule, lambda *_, **__: result)
    with pytest.raises(AssertionError, match=violation):
        walk(range(seed, seed + 2000))


@pytest.mark.parametrize(
    ("mutant", "violation", "seed"),
    [
        (
            Mutant("Migrate counts a dead voter", rules.leading_label, "and name in answering", ""),
            "Migrate without a running majority",
            2,
        ),
        (
            Mutant(
                "no abort for a dead voter", rollout_rules.abort_cause, "if is_overdue", "if False"
            ),
            "the old program could serve",
            99,
        ),
        (
            Mutant(
                "Abort believes a former report", rollout_rules.abort_cause, ", *unconfirmed", ""
            ),
            "Abort for the former program",
            0,
        ),
        (
            Mutant(
                "a failed voter is a source", rollout_rules.has_source, "name in prepared", "True"
            ),
            "not prepared",
            8,
        ),
        (
            Mutant(
                "Begin drops to the state of a failed voter",
                rollout_rules.has_source,
                "everyone, prepared",
                "everyone, group.voters",
            ),
            "not prepared",
            216,
        ),
        (
            Mutant(
                "a stopping leader serves a learner",
                rules.accepts_learner_commands,
                "and not is_stopping",
                "",
            ),
            "need the former program",
            0,
        ),
        (
            Mutant(
                "Migrate does not wait for the rows", rules.have_equal_tables, "is_awaited or", ""
            ),
            "gets other rows",
            0,
        ),
    ],
    ids=lambda value: getattr(value, "name", ""),
)
def test_a_walk_finds_a_weakened_rule(monkeypatch, mutant, violation, seed):
    mutant.apply(monkeypatch)
    with pytest.raises(AssertionError, match=violation):
        walk(range(seed, seed + 2000))
