import pytest

from consensus.deployment.switch import rules
from consensus.deployment.switch.rules import Action, SwitchState, SwitchStep
from tests.consensus.deployment.switch import migration_model
from tests.consensus.deployment.switch.model import search


@pytest.mark.slow
def test_no_state_of_three_members_breaks_an_invariant():
    assert search(3) > 10_000


@pytest.mark.slow_variants
@pytest.mark.parametrize(
    ("rule", "result", "violation"),
    [
        ("may_save", True, "wrong"),
        ("may_apply", True, "wrong"),
        ("may_pass_step", True, "wrong"),
        ("unsaved_voters", [], "stuck"),
        ("better_leaders", [], "stuck"),
        ("takes_state", False, "stuck"),
    ],
)
def test_the_search_finds_a_missing_rule(monkeypatch, rule, result, violation):
    monkeypatch.setattr(rules, rule, lambda *_, **__: result)
    with pytest.raises(AssertionError, match=violation):
        search(4 if rule == "may_pass_step" else 3)


@pytest.mark.parametrize("trial", rules.Trial)
def test_a_voter_counts_for_a_manual_switch_only_after_its_trial(trial):
    begun = SwitchState("v1", "v2", step_index=5)
    members = {
        "a": rules.SwitchProgress("v2", begun, trial=rules.Trial.PASSED),
        "b": rules.SwitchProgress("v2", begun, trial=trial),
        "c": rules.SwitchProgress("v1", begun),
    }
    assert rules.may_migrate("a", members, "abc", "abc") == (trial is not rules.Trial.RUNNING)


def test_the_search_finds_a_migrate_that_counts_silent_voters(monkeypatch):
    rule = rules.leading_label
    monkeypatch.setattr(
        rules, "leading_label", lambda members, voters, _: rule(members, voters, voters)
    )
    with pytest.raises(AssertionError, match="no quorum"):
        search(1)


@pytest.mark.slow
def test_no_outcome_of_a_migration_breaks_an_invariant():
    assert migration_model.search(6) > 5_000


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rule", "result", "violation"),
    [
        ("has_leaders_levels", True, "wrong|no quorum"),
        ("named_levels", (), "wrong|no quorum"),
        ("may_finish", True, "no quorum"),
        ("may_adopt", True, "discards"),
        ("may_adopt", False, "stuck"),
        ("further_voters", [], "discards"),
        ("takes_state", False, "stuck"),
    ],
)
def test_the_search_of_migrations_finds_a_missing_rule(monkeypatch, rule, result, violation):
    monkeypatch.setattr(rules, rule, lambda *_: result)
    with pytest.raises(AssertionError, match=violation):
        migration_model.search(4)


def test_of_abort_and_migrate_the_first_wins():
    begun = SwitchState("v1").after(SwitchStep(Action.BEGIN, "v2", 0), 5)
    abort = SwitchStep(Action.ABORT, "v2", 5)
    migrate = SwitchStep(Action.MIGRATE, "v2", 5)
    assert begun.after(abort, 6).after(migrate, 7) == SwitchState("v1", None, False, 6)
    assert begun.after(migrate, 6).after(abort, 7) == SwitchState("v2", None, True, 6)


def test_a_delayed_migrate_has_no_effect_on_a_later_switch():
    begun_again = SwitchState("v1", "v2", False, 9)
    assert begun_again.after(SwitchStep(Action.MIGRATE, "v2", 5), 10) == begun_again


@pytest.mark.parametrize(
    ("heard", "others", "expected"),
    [("", "", True), ("", "bc", False), ("b", "bc", True), ("b", "bcd", False)],
)
def test_adopt_needs_the_outcomes_of_a_majority(heard, others, expected):
    state = rules.SwitchState("v2", is_migrating=True, step_index=5)
    answering = {name: rules.SwitchProgress("v2", state, tried_index=6) for name in "a" + heard}
    assert rules.may_adopt("a", state, 6, answering, "a" + others) is expected


def test_adopt_counts_the_member_itself_once_and_only_as_a_voter():
    state = rules.SwitchState("v2", is_migrating=True, step_index=5)
    told = rules.SwitchProgress("v2", state, tried_index=6)
    assert rules.may_adopt("a", state, 6, {"a": told._replace(tried_index=0), "b": told}, "abc")
    assert not rules.may_adopt("l", state, 6, {"l": told, "b": told}, "abc")
