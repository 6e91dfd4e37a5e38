"""What a rollout does for a report, the state of its deploy command, and the elapsed times."""

import pytest

from consensus.cli.deploy.decision import (
    QUIET_S,
    START_GRACE_S,
    TRIAL_GRACE_S,
    Goal,
    NextStep,
    RolloutState,
    decide,
)
from consensus.problems import Code, Problem
from consensus.report import GroupReport, MemberDetails, MemberView

GOAL = Goal("v2", wait_s=600, aborts_late=True)
RUNNING = RolloutState(rollout_s=20)
ENDED = RolloutState(rollout_s=20, since_command_s=5, waited_s=5)
FAILED = ENDED._replace(failure="deploy has failed")
LATE = ENDED._replace(waited_s=GOAL.wait_s)


def group(*members, label="v1", next_label="v2", age_s=0.0, uptime_s=1.0, is_migrating=False):
    """Each member is given as its label, followed by "!" if its migration has failed."""
    views = []
    for name, member in zip("abc", members, strict=True):
        problems = (Problem(Code.MIGRATION_FAILED, "it raised"),) * member.count("!")
        fields = {"label": member.strip("!"), "age_s": age_s, "uptime_s": uptime_s}
        details = MemberDetails("follower", 1, 1, 1, problems=problems, **fields)
        views.append(MemberView(name, name, "follower", reachable=True, details=details))
    switch = {"label": label, "next_label": next_label, "is_migrating": is_migrating}
    return GroupReport("a", "a", 1, tuple(views), **switch)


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
    assert not decide(GOAL, None, ENDED).explains
    assert decide(GOAL, None, ENDED._replace(waited_s=QUIET_S)).explains
