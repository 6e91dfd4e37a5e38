"""A plan of faults: a TOML file for real processes and the simulator, written by hand or drawn.

    version = 1
    seed = 7841                      # of random choices, such as which follower

    [[fault]]
    kind = "net.partition"           # fault type, see ``chaos plan --list``
    at = 3.2                         # start: seconds after the start of the load
    for = 2.0                        # duration in seconds
    target = "leader"                # or follower, minority, majority, all, or a member: "n2"
    shape = "isolate"                # the other fields are options of the fault type

    [[fault]]
    kind = "proc.kill"
    at = 4.0
    for = 0.8
    when = "serving"                 # start after all earlier faults ended and every member serves

Roles such as "leader" are resolved when the fault starts; the history has the members' names.
Faults may overlap.
"""

from __future__ import annotations

import json
import tomllib
from collections.abc import Iterable, Mapping
from itertools import combinations
from pathlib import Path
from typing import Any, Final

import attrs

from chaos.cluster.targets.base import Feature
from chaos.nemesis.faults import FAULT_TYPES, FaultType, Option, Value
from consensus.engine import Fault
from consensus.runtime.user_files import read_text

PLAN_VERSION: Final = 1
FAULTS_MAX: Final = 1000
SECONDS_MAX: Final = 86_400.0
_FIELDS: Final = ("kind", "at", "for", "target", "when")
_SERVING: Final = "serving"


class PlanError(ValueError):
    """A plan is invalid or cannot be carried out; the text says where and why."""


@attrs.frozen(slots=True)
class PlannedFault:
    """One fault of a plan.

    Args:
        at_s: start, seconds after the start of the load.
        target: a role, or a member's name.
        when_serving: whether it waits until all earlier faults ended and every member serves.
    """

    kind: str
    at_s: float
    for_s: float
    target: str
    when_serving: bool = False
    options: Mapping[str, Value] = attrs.field(factory=dict)

    @property
    def must_survive(self) -> Fault:
        """Faults that an engine must survive to lose nothing."""
        return FAULT_TYPES[self.kind].must_survive_on(self.target)

    @property
    def wants(self) -> frozenset[Feature]:
        return FAULT_TYPES[self.kind].wants_for(self.options)

    @property
    def isolates(self) -> bool:
        """Whether no message passes between its targets and the other members."""
        shape = self.options.get("shape", "isolate")
        direction = self.options.get("direction", "both")
        return self.kind.endswith(".partition") and shape == "isolate" and direction == "both"

    def overlaps(self, other: PlannedFault) -> bool:
        """Whether both are planned to be active at the same time."""
        return self.at_s < other.at_s + other.for_s and other.at_s < self.at_s + self.for_s

    @property
    def changed_options(self) -> dict[str, Value]:
        known = FAULT_TYPES[self.kind].options
        return {name: one for name, one in self.options.items() if one != known[name].default}

    @property
    def label(self) -> str:
        changed = [
            str(value) if isinstance(value, str) else f"{name} {value:g}"
            for name, value in self.changed_options.items()
        ]
        return f"{self.kind} of {', '.join((self.target, *changed))}"

    def as_table(self) -> dict[str, Value]:
        """Return its fields in a plan's file."""
        table: dict[str, Value] = {"kind": self.kind, "at": self.at_s, "for": self.for_s}
        table["target"] = self.target
        if self.when_serving:
            table["when"] = _SERVING
        return table | self.changed_options


@attrs.frozen(slots=True)
class Plan:
    """Faults in the order in which they start, and the seed of random choices."""

    faults: tuple[PlannedFault, ...] = ()
    seed: int = 0

    @property
    def seconds(self) -> float:
        """When the last fault ends, unless faults are delayed."""
        return max((fault.at_s + fault.for_s for fault in self.faults), default=0.0)

    @property
    def must_survive(self) -> Fault:
        """Faults that an engine must survive to lose nothing."""
        faults = Fault.NONE
        for fault in self.faults:
            faults |= fault.must_survive
        crashes = [one for one in self.faults if one.must_survive & Fault.PROCESS_CRASH_MINORITY]
        if any(one.overlaps(other) for one, other in combinations(crashes, 2)):
            faults |= Fault.PROCESS_CRASH_ALL
        return faults

    @property
    def wants(self) -> frozenset[Feature]:
        return frozenset[Feature]().union(*(fault.wants for fault in self.faults))

    @property
    def newcomers(self) -> int:
        """The number of members that its faults add."""
        return sum(Feature.MEMBERSHIP in fault.wants for fault in self.faults)

    def without(self, positions: Iterable[int]) -> Plan:
        """Return the plan without the faults at these positions, from 0."""
        dropped = set(positions)
        kept = [fault for number, fault in enumerate(self.faults) if number not in dropped]
        return attrs.evolve(self, faults=tuple(kept))

    def as_toml(self) -> str:
        """Return the text of a file that ``parse_plan`` reads."""
        lines = [f"version = {PLAN_VERSION}", f"seed = {self.seed}"]
        for fault in self.faults:
            lines += ["", "[[fault]]"]
            # JSON and TOML write texts, numbers and booleans of plans alike.
            lines += [f"{name} = {json.dumps(value)}" for name, value in fault.as_table().items()]
        return "\n".join(lines) + "\n"

    def as_json(self) -> dict[str, Any]:
        """Return a JSON value that ``plan_of`` reads, for the history's header."""
        tables = [fault.as_table() for fault in self.faults]
        return {"version": PLAN_VERSION, "seed": self.seed, "fault": tables}


def read_plan(path: Path) -> Plan:
    """Read a plan's file."""
    try:
        text = read_text(path)
    except OSError as error:
        raise PlanError(f"cannot read {path}: {error.strerror}") from error
    try:
        return parse_plan(text)
    except PlanError as error:
        raise PlanError(f"{path}: {error}") from error


def parse_plan(text: str) -> Plan:
    """Parse a plan from TOML."""
    try:
        return plan_of(tomllib.loads(text))
    except tomllib.TOMLDecodeError as error:
        raise PlanError(f"not TOML: {error}") from error


def plan_of(document: Mapping[str, Any]) -> Plan:
    """Validate a parsed plan."""
    unknown = set(document) - {"version", "seed", "fault"}
    if unknown:
        names = ", ".join(sorted(unknown))
        raise PlanError(f"{names}: unknown field; a plan has version, seed and [[fault]]")
    version = document.get("version")
    if version != PLAN_VERSION:
        if isinstance(version, str):
            raise PlanError(f"version = {version!r}: should be a number, without quotes")
        raise PlanError(f"version = {version}: this program reads version {PLAN_VERSION}")
    seed = document.get("seed", 0)
    if not isinstance(seed, int) or isinstance(seed, bool):
        raise PlanError(f"seed = {seed!r}: should be a whole number")
    tables = document.get("fault", [])
    if not isinstance(tables, list) or not all(isinstance(table, Mapping) for table in tables):
        raise PlanError("fault should be a list of tables: [[fault]]")
    if len(tables) > FAULTS_MAX:
        raise PlanError(f"{len(tables)} faults; a plan may have {FAULTS_MAX}")
    faults = []
    for number, table in enumerate(tables, start=1):
        try:
            faults.append(fault_of(table))
        except PlanError as error:
            raise PlanError(f"fault {number}: {error}") from error
    return Plan(tuple(sorted(faults, key=lambda fault: fault.at_s)), seed)


def fault_of(table: Mapping[str, Any]) -> PlannedFault:
    """Validate one fault, and add defaults."""
    kind = table.get("kind")
    known = FAULT_TYPES.get(kind) if isinstance(kind, str) else None
    if known is None:
        raise PlanError(f"kind = {kind!r}: not a fault; there are {', '.join(FAULT_TYPES)}")
    unknown = set(table) - set(_FIELDS) - set(known.options)
    if unknown:
        fields = ", ".join((*_FIELDS, *known.options))
        names = ", ".join(sorted(unknown))
        raise PlanError(f"{names}: unknown field; {kind} has {fields}")
    when = table.get("when", "")
    if when not in ("", _SERVING):
        raise PlanError(f'when = {when!r}: should be "{_SERVING}", or left out')
    return PlannedFault(
        kind=known.kind,
        at_s=_check_seconds(table, "at"),
        for_s=_check_seconds(table, "for"),
        target=_check_target(known, table.get("target", known.targets[0])),
        when_serving=when == _SERVING,
        options={
            name: _check_option(name, option, table.get(name, option.default))
            for name, option in known.options.items()
        },
    )


def _check_seconds(table: Mapping[str, Any], name: str) -> float:
    value = table.get(name)
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise PlanError(f"{name} = {value!r}: should be a number of seconds")
    if not 0 <= value <= SECONDS_MAX:
        raise PlanError(f"{name} = {value:g}: should be from 0 to {SECONDS_MAX:g} seconds")
    return float(value)


def _check_target(known: FaultType, target: Any) -> str:
    is_member = isinstance(target, str) and target[:1] == "n" and target[1:].isdigit()
    if target in known.targets or (is_member and "leader" in known.targets):
        return str(target)
    raise PlanError(
        f"target = {target!r}: {known.kind} can have the targets {', '.join(known.targets)}, "
        "or a member's name, such as n2"
    )


def _check_option(name: str, option: Option, value: Any) -> Value:
    default = option.default
    if isinstance(default, bool) or isinstance(value, bool):
        if not (isinstance(default, bool) and isinstance(value, bool)):
            raise PlanError(f"{name} = {value!r}: should be like {default!r}")
        return value
    if isinstance(default, str):
        if value not in option.choices:
            raise PlanError(f"{name} = {value!r}: should be one of {', '.join(option.choices)}")
        return str(value)
    if not isinstance(value, int | float) or (isinstance(default, int) and value != int(value)):
        number = "whole number" if isinstance(default, int) else "number"
        raise PlanError(f"{name} = {value!r}: should be a {number} ({option.text})")
    if not option.low <= value <= option.high:
        raise PlanError(
            f"{name} = {value:g}: should be from {option.low:g} to {option.high:g} ({option.text})"
        )
    return type(default)(value)
