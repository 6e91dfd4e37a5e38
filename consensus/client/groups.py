"""Finds out whether the endpoints of a client belong to one group.

They do if one of them knows each of the others as a member, by its name and the id of its data
directory. An id that a member has not learned yet is no difference. Only members that have a leader
tell these ids, so a member that joins or was removed is not taken for a second group.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from consensus.client.surveys import Answer
from consensus.problems import Code, Problem, problem_fields, problems_in


def different_groups(answers: Mapping[str, Mapping[str, Any]]) -> Problem | None:
    """Return the problem if the answers of ``/status`` or ``/health`` are from several groups."""
    members = {at: answer for at, answer in answers.items() if "directory_ids" in answer}
    views = members.values()
    if not views or any(all(_knows(view, other) for other in views) for view in views):
        return None
    places = [
        f"{endpoint} is in a group of {', '.join(answer['directory_ids'])}"
        for endpoint, answer in members.items()
    ]
    text = f"the endpoints belong to different groups: {'; '.join(places)}"
    return Problem(Code.OTHER_GROUP, text, members)


def with_different_groups(answers: dict[str, Answer]) -> dict[str, Answer]:
    """Return the answers, with the result of ``different_groups`` among their problems."""
    if (problem := different_groups(answers)) is None:
        return answers
    return answers | {
        endpoint: answers[endpoint] | problem_fields([*problems_in(answers[endpoint]), problem])
        for endpoint in problem.subjects
    }


def _knows(view: Mapping[str, Any], other: Mapping[str, Any]) -> bool:
    name = other["name"]
    return view["directory_ids"].get(name) in ("", other["directory_ids"][name])
