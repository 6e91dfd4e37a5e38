"""The operator in the model of a rollout, who does only what the product's status texts say."""

import re

from consensus.deployment.rollout import messages as rollout_messages
from consensus.deployment.rollout import rules as rollouts
from consensus.deployment.switch import messages
from consensus.deployment.switch.rules import Trial

PROGRAM = r"the program '(?P<label>\w+)'"
MIGRATION_FAILED = "the migration has failed on this host"
AGAIN = rf"{PROGRAM} was not deployed.*To try again, restart this member"
CONTINUE = rf"prepared for {PROGRAM}.*Restart (?P<name>\w) with that program"
ADVICE = (
    rf"(?<!If this persists, )[Ss]tart (?P<name>\w) with {PROGRAM}, and follow its status",
    MIGRATION_FAILED,
    "[Rr]emove the cause of the failed migration",
    AGAIN,
    rf"was not deployed.*(this member|, or) with {PROGRAM}",
    rf"the trial has failed.*start them with {PROGRAM}",
    rf"Start it with {PROGRAM}",
    rf"(migrations of|switch to) {PROGRAM}\. Restart (?P<name>\w)\b",
    rf"Restart (?P<name>\w) next, with {PROGRAM}",
    CONTINUE,
    rf"or this member with {PROGRAM}",
    r"\. Start (?P<name>\w)\b(?! with)",
    r"an answer from (?P<name>\w).*Start or replace",
)
"""The first pattern that any status matches decides. Advice to wait matches none, because the
operator reads the status only when the members have nothing left to do."""


def problems(group, member):
    """Yield the texts in the status of a running member."""
    if member.is_settled:
        return
    view = group.view()
    name = member.name
    if member.preparation:
        problem = rollout_messages.problem(name, view, rollouts.why_not_ready(name, view), "X")
    else:
        problem = rollout_messages.without_part(name, view)
    standpoint = messages.Standpoint(
        name, view.voters, [*view.rollouts], leads=name == group.leader, has_auto_switch=True
    )
    yield problem or messages.problem(view.switches, standpoint) or ""
    if view.switches[name].trial is Trial.FAILED:
        yield messages.trial_failed("X", view.switches, view.rollouts)
    has_failed = member.is_current and member.needs_migration and not member.can_migrate
    sources = view.rollouts.keys() & group.further_voters(member, view.switches)
    if has_failed and member.state.awaits_finish and not sources:
        yield MIGRATION_FAILED


def statuses(group):
    return [(it.name, text) for it in group.running() for text in problems(group, it)]


def next_restart(group):
    """Return the member that the status names and the label to start it with, or None."""
    texts = statuses(group)
    for pattern in ADVICE:
        for speaker, text in texts:
            if found := re.search(pattern, text):
                member = group.members[found.groupdict().get("name", speaker)]
                label = found.groupdict().get("label", member.label)
                if pattern not in (AGAIN, CONTINUE) or label not in group.failing:
                    return member, label
    return None
