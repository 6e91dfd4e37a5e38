"""The decisions of a rollout, for groups that are described by one word for each voter."""

import itertools

import pytest

from consensus.deployment.rollout import messages, rules
from consensus.deployment.rollout.rules import (
    AbortCause,
    Group,
    Preparation,
    RolloutProgress,
    Wait,
)
from consensus.deployment.switch.rules import SwitchProgress, SwitchState, Trial
from consensus.storage.program_record import PreparationNote

SETTLED = SwitchState("v1", step_index=5)
BEGUN = SwitchState("v1", "v2", step_index=20, is_automatic=True)
ABORTED = SwitchState("v1", step_index=21, abort_index=21)
WORDS_MAX = 50

CURRENT = {"label": "v1"}
PREPARED = {"label": "v2", "is_blocked": True, "preparation": "prepared", "began_index": 10}
MEMBERS = {
    "current": CURRENT,
    "unsavable": CURRENT | {"needs_log": True},
    "differing": CURRENT | {"problem_code": "state-differs"},
    "paused": CURRENT | {"is_paused": True},
    "stale": {"label": "v0", "is_blocked": True},
    "kept": {"label": "v2", "is_blocked": True},
    "prepared": PREPARED,
    "complete": PREPARED | {"is_blocked": False},
    "anew": PREPARED | {"began_index": 30},
    "new": PREPARED | {"is_new": True, "began_index": 30},
    "third": PREPARED | {"label": "v3"},
    "running": PREPARED | {"preparation": "running"},
    "failed": PREPARED | {"preparation": "failed", "trial": Trial.FAILED},
    "unused": PREPARED | {"state_index": 7, "applied_max": 7},
    "rejecting": PREPARED | {"is_blocked": False, "preparation": "failed"},
    "checking": PREPARED | {"is_blocked": False, "preparation": "running"},
    "ahead": PREPARED | {"preparation": "failed", "state_index": 8, "applied_max": 8},
    "down": PREPARED,
}


def fields_of(kind, fields):
    return {name: value for name, value in fields.items() if name in kind._fields}


def group_of(words, state=SETTLED):
    members = dict(zip("abcde", words.split(), strict=False))
    switches, rollouts = {}, {}
    for name, word in members.items():
        fields = MEMBERS[word] | {"state": state}
        switches[name] = SwitchProgress(**fields_of(SwitchProgress, fields))
        if word != "down":
            rollouts[name] = RolloutProgress(**fields_of(RolloutProgress, fields))
    everyone = {name: switches[name] if name in rollouts else SwitchProgress() for name in members}
    return Group(switches, rollouts, list(members), everyone)


@pytest.mark.parametrize(
    ("words", "state", "label"),
    [
        ("prepared prepared current", SETTLED, "v2"),
        ("complete", SETTLED, "v2"),
        ("prepared complete down", SETTLED, "v2"),
        ("prepared new current", SETTLED, "v2"),
        ("unused unused unused", SETTLED, "v2"),
        ("prepared anew current", ABORTED, "v2"),
        ("third third current", BEGUN, "v3"),
        ("third third current", BEGUN._replace(is_automatic=False), None),
        ("prepared prepared current", BEGUN, None),
        ("prepared prepared current", ABORTED, None),
        ("prepared new current", ABORTED, None),
        ("new new current", SETTLED, None),
        ("prepared down current", SETTLED, None),
        ("prepared running current", SETTLED, None),
        ("prepared third current", SETTLED, None),
        ("prepared prepared unsavable", SETTLED, None),
        ("prepared prepared differing", SETTLED, None),
        ("prepared prepared paused", SETTLED, None),
        ("prepared prepared prepared", SETTLED, None),
        ("unused unused down", SETTLED, None),
        ("prepared prepared rejecting", SETTLED, None),
        ("prepared prepared checking", SETTLED, None),
        ("unused unused ahead", SETTLED, None),
        ("prepared complete rejecting", SETTLED, "v2"),
    ],
)
def test_begin(words, state, label):
    assert rules.due_label(group_of(words, state)) == label


def test_no_begin_leads_back_over_a_migration_that_has_changed_values():
    group = group_of("prepared prepared current", SETTLED._replace(is_migrating=True))
    assert rules.due_label(group) == "v2"
    backup = {"backup_path": "X", "backup_label": "v2", "needs_restore": True}
    group.switches["c"] = group.switches["c"]._replace(**backup)
    assert rules.due_label(group) is None
    assert rules.why_not_ready("a", group) is Wait.NEEDS_RESTORE
    assert "copy X from c" in messages.problem("a", group, Wait.NEEDS_RESTORE, "")


@pytest.mark.parametrize(
    ("words", "is_stalled", "cause"),
    [
        ("failed failed current", False, AbortCause.TRIALS_FAILED),
        ("failed down current", False, AbortCause.TRIALS_FAILED),
        ("prepared prepared unsavable", False, AbortCause.NOT_SAVED),
        ("prepared current current", False, AbortCause.NO_MAJORITY),
        ("prepared down current", True, AbortCause.NO_PROGRESS),
        ("prepared down current", False, None),
        ("failed prepared current", False, None),
        ("failed failed stale", True, None),
    ],
)
def test_abort(words, is_stalled, cause):
    assert (
        rules.abort_cause(group_of(words, BEGUN), is_stalled=is_stalled, is_overdue=False) is cause
    )
    by_operator = group_of(words, BEGUN._replace(is_automatic=False))
    assert rules.abort_cause(by_operator, is_stalled=is_stalled, is_overdue=False) is None


@pytest.mark.parametrize(
    ("words", "state", "wait"),
    [
        ("prepared current current", SETTLED, None),
        ("prepared current", SETTLED, None),
        ("prepared current kept", SETTLED, None),
        ("prepared current kept kept", SETTLED, Wait.LAST_SERVING),
        ("prepared prepared current current current", SETTLED, None),
        ("anew current current", ABORTED, None),
        ("prepared current current", ABORTED, Wait.ABORTED),
        ("running current current", SETTLED, Wait.PREPARING),
        ("failed current current", SETTLED, Wait.FAILED),
        ("new current current", SETTLED, Wait.UNCHECKED),
        ("prepared current unsavable", SETTLED, Wait.OBSTACLE),
        ("prepared down current", SETTLED, Wait.SILENT_VOTERS),
        ("prepared running current", SETTLED, Wait.OTHERS_PREPARING),
        ("prepared prepared current", SETTLED, Wait.HANDOVER),
        ("complete complete current", BEGUN, Wait.HANDOVER),
        ("prepared prepared down", SETTLED, Wait.NO_SOURCE),
        ("prepared prepared rejecting", SETTLED, Wait.NO_SOURCE),
        ("prepared prepared checking", SETTLED, Wait.SOURCE_PREPARING),
        ("prepared third stale", SETTLED, Wait.NO_SOURCE),
        ("prepared stale current", SETTLED, Wait.LAST_SERVING),
        ("prepared failed current", SETTLED, Wait.LAST_SERVING),
        ("prepared third current", SETTLED, Wait.LAST_SERVING),
    ],
)
def test_readiness(words, state, wait):
    assert rules.why_not_ready("a", group_of(words, state)) is wait


@pytest.mark.parametrize(
    ("words", "state", "first", "repeated"),
    [
        ("failed current current", SETTLED, True, True),
        ("failed", SETTLED, True, False),
        ("stale current current", SETTLED, True, True),
        ("stale stale current", SETTLED, False, False),
        ("stale stale stale", SETTLED, False, False),
        ("stale current current", BEGUN._replace(is_automatic=False), False, False),
        ("prepared prepared current", ABORTED, True, False),
        ("failed failed current", SETTLED, False, False),
        ("failed down current", SETTLED, False, False),
        ("failed prepared current", BEGUN, False, False),
        ("prepared down current", SETTLED, False, False),
    ],
)
def test_a_start_fails_unless_the_group_needs_the_vote(words, state, first, repeated):
    group = group_of(words, state)
    assert rules.ends_start("a", group, is_repeated=False) is first
    assert rules.ends_start("a", group, is_repeated=True) is repeated


def test_a_member_that_has_kept_its_program_takes_no_part():
    note = PreparationNote("v2", "program", "v1", 10)
    assert not rules.has_new_label("v2", None, was_current=True)
    assert rules.has_new_label("v2", note, was_current=True)
    assert not rules.is_overtaken(SETTLED, note, was_current=False)
    assert rules.is_overtaken(SwitchState("v3", step_index=40), note, was_current=False)


def test_the_stop_of_a_slow_start_renews_no_preparation():
    assert rules.stop_renews(Preparation.PREPARED, ABORTED)
    assert not rules.stop_renews(Preparation.RUNNING, ABORTED)
    assert not rules.stop_renews(Preparation.PREPARED, BEGUN)


@pytest.mark.slow
def test_each_member_that_takes_part_has_a_short_text():
    own = ["prepared", "running", "failed", "new"]
    for words in itertools.product(own, MEMBERS, ["current", "prepared", "down"]):
        for state in SETTLED, BEGUN, ABORTED:
            group = group_of(" ".join(words), state)
            wait = rules.why_not_ready("a", group)
            text = messages.problem("a", group, wait, messages.trial_failed("X"))
            assert text or not rules.serving_voters(group)
            assert len((text or "").split()) <= WORDS_MAX


def test_no_advice_names_a_removed_member():
    group = group_of("unused unused")
    group = group._replace(everyone={**group.everyone, "removed": SwitchProgress()})
    assert rules.why_not_ready("a", group) is Wait.NO_SOURCE
    assert messages.problem("a", group, Wait.NO_SOURCE, "") is None  # the switch names the program


@pytest.mark.parametrize(
    ("words", "advises_wait"),
    [
        ("prepared prepared current", False),
        ("prepared prepared complete", False),
        ("unused unused unused", True),
    ],
)
def test_a_blocked_leader_does_not_rely_on_its_successor(words, advises_wait):
    group = group_of(words)
    group.switches["a"] = group.switches["a"]._replace(answering=["a", "b", "c"])
    assert rules.why_not_ready("a", group) is Wait.HANDOVER
    assert bool(messages.problem("a", group, Wait.HANDOVER, "")) is advises_wait
    assert messages.problem("b", group, Wait.HANDOVER, "")


@pytest.mark.parametrize(
    ("words", "state", "needed"),
    [
        ("prepared third down", SETTLED, "v1"),
        ("prepared down down", SwitchState("v1", "v4", step_index=20), "v4"),
    ],
)
def test_the_advice_names_the_program_that_continues_the_log(words, state, needed):
    group = group_of(words, state)
    for name in group.rollouts:
        group.switches[name] = group.switches[name]._replace(needed_label=needed)
    wait = Wait.NO_SOURCE if state.is_open else rules.why_not_ready("a", group)
    text = messages.problem("a", group, wait, "")
    assert "commands wait" in text and not text.is_warning
    assert f"needs the program {needed!r}" in text


@pytest.mark.parametrize(
    ("words", "ends"),
    [
        ("prepared", True),
        ("prepared stale current", True),
        ("prepared prepared rejecting", True),
        ("prepared failed current", False),
        ("prepared paused current", False),
        ("prepared prepared down", False),
    ],
)
def test_a_startup_that_needs_another_restart_fails_once(words, ends):
    group = group_of(words)
    is_stuck = rules.needs_restart("a", group)
    assert rules.ends_start("a", group, is_repeated=False, is_stuck=is_stuck) is ends
    assert not rules.ends_start("a", group, is_repeated=True, is_stuck=is_stuck)


@pytest.mark.parametrize(
    ("members", "can_discard"),
    [
        ("prepared current", False),
        ("prepared kept current", False),
        ("prepared prepared current", True),
        ("prepared down current", True),
    ],
)
def test_only_a_quorum_can_discard_the_migrations_of_an_open_switch(members, can_discard):
    group = group_of(members, SETTLED._replace(is_migrating=True))
    assert rules.can_discard_migrations("v2", group) is can_discard
    assert not rules.can_discard_migrations("v2", group_of(members))


@pytest.mark.parametrize(("needed", "named"), [("v1", "'v1'"), ("", "without a label")])
def test_members_that_are_blocked_before_the_first_step_name_its_program(needed, named):
    group = group_of("prepared prepared prepared", SwitchState())
    for name, progress in group.switches.items():
        group.switches[name] = progress._replace(needed_label=needed)
    remedy = messages.problem("a", group, Wait.FAILED, "").remedy
    assert remedy.endswith(f"or with the program {named}.")
