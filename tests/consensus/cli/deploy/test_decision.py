"""What a manual switch does for a report, the state of its deploy command, and elapsed times."""

import attrs
import pytest

from consensus.cli.deploy.decision import (
    QUIET_S,
    START_GRACE_S,
    TRIAL_GRACE_S,
    DeployState,
    Goal,
    NextStep,
    decide,
    has_migrated,
)
from consensus.cli.deploy.notices import (
    NO_LEADER,
    NO_LEADER_AFTER_MIGRATE,
    REBUILD,
    REMINDER_S,
    SEE_STATUS,
    closing_notices,
    downgrade_refusal,
    notices,
    reasons_to_wait,
    upgrade_warning,
    warnings_before,
)
from consensus.problems import Code, Problem, advised
from consensus.report import GroupReport, MemberDetails, MemberView
from consensus.runtime.releases import NEWEST_RELEASE, release_name

RUNNING = DeployState(elapsed_s=20)
ENDED = DeployState(elapsed_s=20, since_command_s=5, waited_s=5)
FAILED = ENDED._replace(failure="deploy has failed")
LATE = ENDED._replace(waited_s=600)
STOPPED = FAILED._replace(stop_cause="a has started with another program")


def group(*members, label="v1", next_label="v2", age_s=0.0, uptime_s=1.0, **switch):
    """Each member is given as its label, and a mark for each of its ``PROBLEMS``, or as None."""
    views = []
    for name, member in zip("abc", members, strict=True):
        if member is None:
            views.append(MemberView(name, name, "follower", reachable=False))
            continue
        problems = tuple(problem for mark, problem in PROBLEMS.items() if mark in member)
        fields = {"label": member.strip("".join(PROBLEMS)), "age_s": age_s, "uptime_s": uptime_s}
        details = MemberDetails("follower", 1, 1, 1, problems=problems, **fields)
        views.append(MemberView(name, name, "follower", reachable=True, details=details))
    return GroupReport("a", "a", 1, tuple(views), label=label, next_label=next_label, **switch)


def with_details(report, **fields):
    """Return a report in which the member "a" has these details."""
    first, *others = report.members
    first = attrs.evolve(first, details=attrs.evolve(first.details, **fields))
    return attrs.evolve(report, members=(first, *others))


PROBLEMS = {
    "!": Problem(Code.MIGRATION_FAILED, "it raised"),
    "~": Problem(Code.SWITCH_OPEN, "commands wait"),
    "?": Problem(Code.LABEL_DIFFERS, "it has another label"),
    "#": Problem(Code.STATE_DIFFERS, "the total differs"),
}
GOAL = Goal("v2", wait_s=600, aborts_late=True, before=group("v1", "v1", "v1", next_label=None))
DONE = {"label": "v2", "next_label": None}
CASES = {
    "the command runs": (group("v2", "v2", "v2", **DONE), RUNNING, NextStep.WAIT),
    "done": (group("v2", "v2", "v1", **DONE), ENDED, NextStep.SUCCEED),
    "reports from before the end": (group("v2", "v2", "v2", age_s=6, **DONE), ENDED, NextStep.WAIT),
    "the first trial fails": (group("v2!", "v1", "v1"), RUNNING, NextStep.STOP_COMMAND),
    "an earlier trial has failed": (group("v2!", "v1", "v1", uptime_s=21), RUNNING, NextStep.WAIT),
    "a failed trial": (group("v2!", "v1", "v1"), ENDED, NextStep.ABORT),
    "a failed command": (group("v2", "v1", "v1"), FAILED, NextStep.ABORT),
    "no abort after Migrate": (group("v2", "v1", "v1", is_migrating=True), FAILED, NextStep.WAIT),
    "no abort without a former majority": (group("v2!", "v2!", "v1"), ENDED, NextStep.WAIT),
    "all trials have failed": (
        group("v2!", "v2!", "v1"),
        ENDED._replace(trials_failed_s=TRIAL_GRACE_S),
        NextStep.FAIL,
    ),
    "a further trial has begun": (
        group("v2!", "v2!", "v2"),
        ENDED._replace(trials_failed_s=TRIAL_GRACE_S),
        NextStep.WAIT,
    ),
    "late": (group("v1", "v1", "v1"), LATE, NextStep.ABORT),
    "late without a leader": (None, LATE, NextStep.FAIL),
    "nothing starts": (None, FAILED._replace(waited_s=START_GRACE_S), NextStep.FAIL),
    "a slow migration": (
        None,
        FAILED._replace(waited_s=START_GRACE_S, had_majority=True),
        NextStep.WAIT,
    ),
    "the leader waits after Finish": (group("v2~", "v2", "v2", **DONE), ENDED, NextStep.WAIT),
    "only the leader has migrated": (group("v2", "v2~", "v2~", **DONE), ENDED, NextStep.WAIT),
    "one member awaits the state": (group("v2", "v2", "v2!~", **DONE), ENDED, NextStep.SUCCEED),
    "the states differ": (group("v2#", "v2#", "v2", **DONE), ENDED, NextStep.SUCCEED),
    "a third label": (group("x", "v1", "v1"), RUNNING, NextStep.STOP_COMMAND),
    "an earlier third label": (group("x", "v1", "v1", uptime_s=21), RUNNING, NextStep.WAIT),
    "old details of that label": (
        group("x", "v1", "v1", uptime_s=19, age_s=2),
        RUNNING,
        NextStep.WAIT,
    ),
    "a third label after Finish": (group("v2", "v2", "x", **DONE), RUNNING, NextStep.STOP_COMMAND),
    "the former label after Finish": (group("v2", "v2", "v1", **DONE), RUNNING, NextStep.WAIT),
    "a third label after the command": (group("x", "v1", "v1"), ENDED, NextStep.ABORT),
    "the stop has ended that member": (group(None, "v1", "v1"), STOPPED, NextStep.ABORT),
    "a third label on a majority": (group("x", "x", "v1"), ENDED, NextStep.FAIL),
    "no label has a majority": (group("x", None, "v1"), STOPPED, NextStep.WAIT),
    "no label gets a majority": (
        group("x", None, "v1"),
        STOPPED._replace(waited_s=START_GRACE_S),
        NextStep.FAIL,
    ),
    "a majority does without it": (group("v2", "v2", "x"), STOPPED, NextStep.WAIT),
    "another switch": (group("v1", "v1", "v1", next_label="v3"), ENDED, NextStep.FAIL),
    "another abort": (group("v1", "v1", "v1", next_label=None), ENDED, NextStep.YIELD),
}


@pytest.mark.parametrize(("report", "state", "step"), CASES.values(), ids=list(CASES))
def test_the_next_step(report, state, step):
    assert decide(GOAL, report, state).step is step


def test_a_switch_to_a_label_stays_open_at_the_time_limit():
    goal = GOAL._replace(aborts_late=False)
    assert decide(goal, group("v1", "v1", "v1"), LATE).step is NextStep.FAIL


def test_the_reasons_to_wait_are_printed_after_a_while():
    report = group("v2", "v1", "v1")
    assert not decide(GOAL, report, ENDED).explains
    assert decide(GOAL, report, ENDED._replace(waited_s=QUIET_S)).explains


def test_the_outcome_names_the_third_label_and_not_the_ended_command():
    cause = decide(GOAL, group("x", "v1", "v1"), RUNNING).text
    assert cause == "a has started with the program 'x' instead of the program 'v2'"
    assert decide(GOAL, group(None, "v1", "v1"), FAILED._replace(stop_cause=cause)).text == cause


@pytest.mark.parametrize(
    "before",
    [group(None, "v1", "v1", next_label=None), group("x", "v1", "v1", next_label="x"), None],
    ids=["it was down", "its switch was open", "the group was down"],
)
def test_a_member_that_returns_with_a_failed_release_ends_no_command(before):
    goal = GOAL._replace(before=before)
    assert decide(goal, group("x", "v1", "v1"), RUNNING).step is NextStep.WAIT


@pytest.mark.parametrize(
    ("members", "open_s", "waited_s", "step"),
    [
        (("x", "v1", "v1"), 60, QUIET_S, NextStep.ABORT),
        (("x", "v1", "v1"), 60, 1, NextStep.WAIT),  # the controller is about to replace it
        (("x", "v1", "v1"), 30, QUIET_S, NextStep.WAIT),  # it has started before Begin
        (("x", "x", "v1"), 60, QUIET_S, NextStep.WAIT),  # Begin has replaced the switch to "x"
    ],
)
def test_a_job_that_starts_after_the_first_pod(members, open_s, waited_s, step):
    report = group(*members, uptime_s=40, switch_open_s=open_s)
    state = DeployState(elapsed_s=waited_s, since_command_s=waited_s, waited_s=waited_s)
    assert decide(GOAL._replace(before=report), report, state).step is step


def lines(report, state=ENDED, goal=GOAL):
    return list(notices(goal, report, state).values())


def test_a_healthy_switch_prints_nothing():
    assert lines(group("v2~", "v1~", None), DeployState(elapsed_s=5)) == []
    assert lines(None, RUNNING._replace(unanswered_s=2)) == []
    assert lines(group("v2", "v2", "v1?", **DONE), RUNNING) == []


def test_only_new_errors_are_printed():
    report = group("v2#", "v1#", "v1")
    assert lines(report) == ["a, b: the total differs"]
    assert lines(report, goal=GOAL._replace(before=report)) == []
    assert lines(with_details(group("v2", "v1", "v1"), halted="no space")) == ["a: no space"]
    assert lines(group("v2!", "v1", "v1")) == ["a: it raised"]


def test_differing_states_give_one_warning():
    (warning,) = warnings_before(group("v1#", "v1#", "v1"))
    assert "does not repair them" in warning
    assert warnings_before(GOAL.before) == []


def test_the_remedy_of_an_error_is_printed_only_if_the_group_waits():
    report = group("v2", "v2", "v2", **DONE)
    failed = advised(Code.MIGRATION_FAILED, "it raised", remedy="Restore all members")
    *others, last = report.members
    details = attrs.evolve(last.details, problems=(failed,))
    report = attrs.evolve(report, members=(*others, attrs.evolve(last, details=details)))
    assert lines(report) == ["c: it raised"]
    assert [*closing_notices(GOAL, report)] == [SEE_STATUS]
    assert [*reasons_to_wait(report).values()] == [f"c: {failed.text}"]


def test_a_difference_is_one_problem_at_all_indexes():
    def differing(index):
        problem = Problem(Code.STATE_DIFFERS, f"it differs at {index}", ["Shop.total"])
        return with_details(group("v2", "v2", "v2", **DONE), problems=(problem,))

    assert notices(GOAL, differing(1), ENDED).keys() == notices(GOAL, differing(2), ENDED).keys()
    fix = GOAL._replace(before=differing(1))
    assert lines(differing(2), goal=fix) == []
    assert [*closing_notices(fix, differing(2))] == [REBUILD]
    (line,) = closing_notices(GOAL, differing(2)).values()
    assert line == "a reports an error: it differs at 2"


def test_an_omitted_trial_is_printed_also_after_the_switch():
    report = with_details(group("v2", "v2", "v2", **DONE), trial_omission="the disk is full")
    assert lines(report) == ["warning: a has not tried the migrations, because the disk is full"]


def test_a_command_that_hangs_is_never_silent():
    report = with_details(group("v2", None, "v1"), trial="running")
    printed = {}
    for elapsed_s in range(int(QUIET_S + 3 * REMINDER_S)):
        printed = notices(GOAL, report, DeployState(elapsed_s)) | printed
    assert len(printed) == 3
    assert min(printed.values()) == (
        "the deploy command has run for 10 s, and commands wait "
        "(a: trying the migrations; b: not running; c: with the program 'v1')"
    )


def test_a_missing_leader_is_explained_unless_the_group_was_down():
    state = RUNNING._replace(unanswered_s=QUIET_S)
    reminder = "the deploy command has run for 20 s, and no leader answers"
    assert lines(None, state) == [NO_LEADER, reminder]
    assert lines(None, state, GOAL._replace(before=None)) == [reminder]


def test_no_rollback_is_advised_after_migrate():
    assert has_migrated(GOAL, group("v2", "v2", "v1", **DONE))
    assert not has_migrated(GOAL, group("v2", "v2", "v1"))
    assert not has_migrated(GOAL._replace(label="v1"), GOAL.before)
    state = RUNNING._replace(unanswered_s=QUIET_S, has_migrated=True)
    assert lines(None, state)[0] == NO_LEADER_AFTER_MIGRATE


def test_a_voter_that_cannot_start_is_announced_and_prevents_no_abort():
    goal = GOAL._replace(before=group("v1", None, "v1", next_label=None))
    (warning,) = warnings_before(goal.before)
    assert "no answer from b" in warning
    assert decide(goal, group("v2", None, "v1"), FAILED).step is NextStep.ABORT
    for members in ("v2", "v2", "v1"), ("v2", None, "v2"), ("v2!", None, "v1"):
        assert decide(goal, group(*members), FAILED).step is NextStep.WAIT
    assert decide(GOAL, group("v2", None, "v1"), FAILED).step is NextStep.WAIT


@pytest.mark.parametrize(
    ("active", "warns", "refuses"),
    [("", 0, 0), ("0.5", 1, 0), (release_name(NEWEST_RELEASE), 0, 0), ("99.0", 0, 1)],
)
def test_the_releases_of_the_library_are_compared(active, warns, refuses):
    report = group("v1", "v1", "v1", active_release=active)
    assert ("install the previous program with Raftyard" in upgrade_warning(report)) == warns
    assert ("Install this program with Raftyard 99.0" in downgrade_refusal(report)) == refuses
