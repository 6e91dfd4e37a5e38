"""Decides when ``raftyard upgrade`` may stop a server. Each ``why`` function returns "" if it may.

``GroupReport.tolerated_failures`` cannot decide that. It is 0 in the middle of a rollout, although
a server that waits with the new release still votes, and the next server has to stop.
"""

from __future__ import annotations

from typing import NamedTuple

from consensus.operations import Health
from consensus.problems import Code
from consensus.report import GroupReport, MemberView, is_slow


class ServerView(NamedTuple):
    """What the server of this host knows."""

    health: Health
    report: GroupReport

    @property
    def voters(self) -> list[MemberView]:
        return [member for member in self.report.members if member.role != "learner"]

    @property
    def label(self) -> str | None:
        """The label of this server's program, if it has reported one."""
        details = self.report.details.get(self.report.reporter)
        return details.label if details else None

    @property
    def has_outage_anyway(self) -> bool:
        """Whether the group is too small to serve without this server."""
        return len(self.voters) < 3

    @property
    def others_run_another_release(self) -> bool:
        """Whether the group applies commands with another release than this server's."""
        applying = {it.details.label for it in self.voters if it.available and it.details}
        return self.report.label in applying - {self.label}


def why_not_recovered(view: ServerView) -> str:
    """After a crash, only the old release may replay the log. It has done so once it serves."""
    if view.health.serving or view.others_run_another_release:
        return ""
    return "this server does not serve"


def why_not_stop(view: ServerView) -> str:
    """Return why the old release must keep running."""
    if view.report.next_label is not None:
        return "the group is switching to another release"
    # No switch begins meanwhile, so each upgraded server would stop serving, and the last one too.
    for voter in view.voters:
        problems = voter.details.problems if voter.details and voter.reachable else ()
        if any(problem.code is Code.STATE_DIFFERS for problem in problems):
            return f"{voter.address} reports that the members' states differ"
    return why_not_recovered(view) or why_needed(view)


def why_needed(view: ServerView) -> str:
    """Return why the group needs this server's vote."""
    others = [voter for voter in view.voters if voter.name != view.report.reporter]
    missing = [voter.address for voter in others if not _can_vote(voter)]
    if not view.has_outage_anyway and len(others) - len(missing) <= len(view.voters) // 2:
        return f"without {', '.join(missing)}, stopping this server would cause an outage"
    return ""


def _can_vote(voter: MemberView) -> bool:
    return bool(voter.reachable) and not (voter.refusal or voter.problem or is_slow(voter.details))
