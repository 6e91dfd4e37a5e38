"""Combines the answers of a client's endpoints into one report of their group."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import attrs

from consensus.client.groups import different_groups
from consensus.errors import ReadFailed
from consensus.machines.source.distributions import RELEASE_NAMES
from consensus.problems import Problem, problems_in
from consensus.report import GroupReport, MemberDetails, MemberView, cut_off
from consensus.report.serialization import from_json

RECENT_S: Final = 3.0

Answers = Mapping[str, Mapping[str, Any]]
"""The answer of each endpoint, or ``{"error": reason}``."""


def combine(answers: Answers, statuses: Answers) -> GroupReport:
    """Return the best informed report, with what the other reporters say about themselves.

    Args:
        answers: of ``GET /report``.
        statuses: of ``GET /status``, for the members that start, or are too busy for a report.
    """
    for answer in answers.values():
        RELEASE_NAMES.update(answer.get("release_names", {}))
    reports = [
        _report_of_status(statuses[endpoint])
        if "error" in answer
        else from_json(GroupReport, answer)
        for endpoint, answer in answers.items()
        if "error" not in answer or "error" not in statuses[endpoint]
    ]
    if not reports:
        reasons = "; ".join(each["error"] for each in statuses.values())
        raise ReadFailed(f"no member answers: {reasons}")
    best = max(reports, key=_knowledge)
    if problem := different_groups(statuses):  # equal names are then not the same members
        return _with_problem(best, problem)
    own = {
        each.name: each
        for report in reports
        for each in report.members
        if each.name == report.reporter
    }
    members = [
        _completed(each, own[each.name]) if each.name in own else each for each in best.members
    ]
    return attrs.evolve(best, members=tuple(members))


def _with_problem(report: GroupReport, problem: Problem) -> GroupReport:
    """Return a report in which the reporter has a further problem."""
    members = []
    for member in report.members:
        details = member.details
        if details and member.name == report.reporter:
            details = attrs.evolve(details, problems=(*details.problems, problem))
        members.append(attrs.evolve(member, details=details))
    return attrs.evolve(report, members=tuple(members))


def _knowledge(report: GroupReport) -> tuple[Any, ...]:
    own = report.details.get(report.reporter)
    has_leader, applied_index = report.leader is not None, own.applied_index if own else 0
    return has_leader, report.from_leader, bool(report.active_release), report.term, applied_index


def _completed(seen: MemberView, own: MemberView) -> MemberView:
    """Return the more pessimistic of the group's view of a member, and the member's own view.

    The member has just answered, so the report must not advise starting it.
    """
    if seen.reachable is None:
        seen = attrs.evolve(seen, reachable=own.reachable, available=own.available)
    if seen.reachable is False and not seen.problem:
        seen = attrs.evolve(seen, problem=cut_off(seen.name, seen.address))
    # A member that starts or is busy may have answered only ``GET /status``, which tells less.
    knows_more = not own.release and seen.details and seen.details.age_s < RECENT_S
    return attrs.evolve(
        seen,
        release=seen.release or own.release,
        available=seen.available and own.available,
        lag=own.lag if seen.lag is None else seen.lag,
        details=seen.details if knows_more else own.details,
    )


def _report_of_status(status: Mapping[str, Any]) -> GroupReport:
    """Return the little that ``GET /status`` tells, for a member that starts or is busy."""
    problems = [problem.to_json() for problem in problems_in(status)]
    details = from_json(MemberDetails, {**status, "problems": problems})
    members = []
    for fields in sorted(status["members"], key=lambda each: each["id"]):
        name, role = fields["id"], "leader" if fields["id"] == status["leader"] else "follower"
        member = MemberView(name, fields["address"], "learner" if fields["learner"] else role)
        if name == status["name"]:
            member = attrs.evolve(
                member,
                reachable=True,
                available=not (details.halted or details.paused_index),
                lag=max(0, details.commit_index - details.applied_index),
                details=details,
            )
        members.append(member)
    return GroupReport(
        status["name"],
        status["leader"],
        status["term"],
        tuple(members),
        time_ms=status.get("time_ms", 0),
    )
