"""Finds the members whose states or programs differ, from their reports."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from typing import Final

from consensus.problems import Code, Problem, advised
from consensus.services.descriptions.programs import Program, changed_commands
from consensus.services.reports.standing import standing_of
from consensus.services.reports.table import REPORTED_HASHES, ReportTable, StateHashes
from consensus.types import NodeId

_CHANGED_PROGRAM: Final = "The likely cause is a changed program that was deployed without a switch"
_NOT_DETERMINISTIC: Final = "`raftyard dev` finds calls that are not deterministic"


class StateDifferences:
    """The results of the latest comparison with each other member."""

    def __init__(self) -> None:
        self._found: dict[NodeId, dict[str, Problem]] = {}
        self._found_at: dict[NodeId, int] = {}
        self.compared_index = 0
        """The highest index at which this member's state was compared with another."""

    def update(self, table: ReportTable) -> dict[str, Problem]:
        """Return a problem for each part of the state that differs.

        A member that has stopped because of a difference reports that itself, with its remedy.
        """
        others = {k: it for k, it in table.others.items() if not standing_of(it).is_stopped}
        if standing_of(table.own).is_stopped:
            others = {}
        hashes = {name: dict(report["hashes"]) for name, report in others.items()}
        own = hashes[table.node_id] = dict(table.own["hashes"])
        programs = table.programs()
        cause = _CHANGED_PROGRAM if table.has_mixed_programs() else _NOT_DETERMINISTIC
        by_index: dict[int, dict[NodeId, StateHashes]] = {}
        for name in others:
            if index := max(own.keys() & hashes[name].keys(), default=0):
                if index not in by_index:
                    by_index[index] = {
                        k: each[index] for k, each in hashes.items() if index in each
                    }
                at_index = by_index[index]
                self.compared_index = max(self.compared_index, index)
                self._found_at[name] = index
                self._found[name] = {
                    f"{machine}.{part}": _describe(at_index, index, machine, part, cause)
                    for machine, part in _differing(at_index, programs, table.node_id, name)
                    if not _is_left_over(at_index, table, name, machine, part)
                }
            elif name in self._found and any(
                self._found_at[name] not in each and len(each) < REPORTED_HASHES
                for each in (own, hashes[name])
            ):
                del self._found[name]  # one of the two states was replaced
        self._found = {name: found for name, found in self._found.items() if name in others}
        return {topic: text for found in self._found.values() for topic, text in found.items()}


def _is_left_over(
    hashes: Mapping[NodeId, StateHashes], table: ReportTable, other: NodeId, machine: str, part: str
) -> bool:
    """Return whether only one of two members has an attribute, and its class does not use it."""
    reports = {table.node_id: table.own, other: table.others[other]}
    holders = [report for member, report in reports.items() if part in hashes[member][machine]]
    return len(holders) == 1 and part in holders[0].get("unused", {}).get(machine, ())


def _differing(
    hashes: Mapping[NodeId, StateHashes],
    programs: Mapping[NodeId, Program],
    one: NodeId,
    other: NodeId,
) -> list[tuple[str, str]]:
    if hashes[one] == hashes[other]:
        return []
    differing = []
    for machine in sorted(hashes[one].keys() & hashes[other].keys()):
        if not hash_equally(*(layouts_of(programs[each], machine) for each in (one, other))):
            continue  # the same records have other hashes until both run one release
        ours, theirs = hashes[one][machine], hashes[other][machine]
        # Another release of the machine may have other attributes.
        same_release = programs[one].get(machine) == programs[other].get(machine)
        parts = ours.keys() | theirs.keys() if same_release else ours.keys() & theirs.keys()
        differing += [(machine, k) for k in sorted(parts) if ours.get(k) != theirs.get(k)]
    return differing


def layouts_of(program: Program, machine: str) -> dict[str, list[str]]:
    """Return what hashes contain of each class of a machine: its real name and its fields."""
    return {
        name: [shape.get("alias_of", name), *shape.get("fields", ())]
        for name, shape in program[machine]["classes"].items()
    }


def hash_equally(one: Mapping[str, list[str]], other: Mapping[str, list[str]]) -> bool:
    """Return whether releases with these results of ``layouts_of`` hash equal states equally."""
    return all(one[name] == other[name] for name in one.keys() & other.keys())


def _describe(
    hashes: Mapping[NodeId, StateHashes], index: int, machine: str, part: str, cause: str
) -> Problem:
    name = f"{machine}{part and '.'}{part}"
    of_part = {k: each[machine].get(part) for k, each in hashes.items() if machine in each}
    difference = describe_difference(index, name, of_part)
    return advised(Code.STATE_DIFFERS, f"{difference}. {cause}", [f"{machine}.{part}"])


def describe_difference(index: int, part: str, hashes: Mapping[NodeId, str | None]) -> str:
    """Return which members agree on a part, from each member's hash of it."""
    by_hash = defaultdict(list)
    for member in sorted(hashes):
        by_hash[hashes[member]].append(member)
    fewest, *others = (", ".join(each) for each in sorted(by_hash.values(), key=len))
    return (
        f"the state differs between members at index {index}: {part} on {fewest} is not as on "
        f"{' or '.join(others)}"
    )


def code_differences(table: ReportTable) -> dict[str, Problem]:
    """Return a problem for each member that has this member's label, but other code."""
    problems = {}
    for member, report in table.with_own_label().items():
        if report["program"] == table.own["program"]:
            continue
        changed = list(changed_commands(table.own["program"], report["program"]))
        if changed:
            machine, method = changed[0]
            more = f" and {len(changed) - 1} more" if len(changed) > 1 else ""
            problems[member] = advised(
                Code.CODE_DIFFERS,
                f"member {member} has other code for the command {machine}.{method}{more}",
            )
    return problems


def environment_differences(table: ReportTable) -> dict[str, Problem]:
    """Return a problem for each machine that has another library or setting on some member."""
    own = table.own["program"]
    return {
        name: Problem(
            Code.ENVIRONMENT_DIFFERS,
            f"{name} has {theirs} on member {member}, and {ours} on {table.node_id}. A command "
            "that depends on the difference makes the states differ",
        )
        for member, report in table.with_own_label().items()
        for name, machine in report["program"].items()
        if name in own
        and (theirs := machine.get("environment", "")) != (ours := own[name].get("environment", ""))
    }


def diverging_calls(table: ReportTable, calls: Mapping[int, str]) -> dict[str, Problem]:
    """Return a problem for each of the ``calls``, by index, that made equal states differ."""
    own = {index: (before, after) for index, before, after in table.own["trace"]}
    return {
        f"diverging {calls[index]}": Problem(
            Code.RULE_BROKEN,
            f"{calls[index]} at index {index} is not deterministic: it had another effect on "
            f"member {member}. Does it depend on the order of a set, or on the environment?",
        )
        for member, report in table.others.items()
        for index, before, after in report["trace"]
        if index in calls and index in own and before == own[index][0] and after != own[index][1]
    }
