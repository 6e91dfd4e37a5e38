"""What the members know about each other: their programs and the hashes of their states.

Each member sends its table of reports to the leader, which answers with its own. Nothing of this is
logged. ``group.json`` keeps the programs, because a member that is down still has to apply every
call later.

A message lists the ranks of the sender's reports, so that the other side can leave out those that
have not changed.

A message also lists the ``digests`` of the parts of those reports, so that the other side can send
``short`` reports instead of whole ones.
"""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NotRequired, TypedDict

from consensus.services.descriptions.programs import Program
from consensus.services.reports.digests import ReportParts
from consensus.services.service import LeaderRequest
from consensus.storage.json_file import JsonFile
from consensus.types import NodeId

FILE: Final = JsonFile("group.json")
REQUEST: Final = LeaderRequest(b"\xffRYm", is_compressed=True)

REPORTED_HASHES: Final = 8
"""A report has so many hashes, or all since the state was loaded."""

StateHashes = dict[str, dict[str, str]]
"""The hash of each part of each machine."""

Ranks = Mapping[NodeId, Sequence[int]]
"""The ``_rank`` of each report in a table. Only a report with a higher rank replaces another."""


class MemberReport(TypedDict):
    """What one member tells the others."""

    version: int
    """Grows with each change, also across restarts."""
    program: Program
    hashes: list[tuple[int, StateHashes]]
    """The latest hashes with their indexes. An index that was hashed again occurs twice."""
    trace: list[tuple[int, int, int]]
    """In checking mode: the latest commands' indexes, with checksums before and after them."""
    unused: NotRequired[dict[str, list[str]]]
    """The attributes of each machine that only a snapshot has, as after a rollback."""
    skipped: NotRequired[list[str]]
    """The member's ``skip_calls``. A file of release 0.2.0 lacks them."""
    release: NotRequired[str]
    """The member's release of Raftyard. A file of release 0.3.0 has none."""
    timers: NotRequired[list[tuple[int, dict[str, int]]]]
    """The latest indexes, with a hash of the pending timers of each command."""
    label: NotRequired[str]
    """The label of the member's program. A file of release 0.4.0 has none."""
    has_changed: NotRequired[bool]
    """Whether the member's last run had another program with the same label."""
    switch: NotRequired[Sequence[Any]]
    """The fields of the member's ``SwitchProgress``. The file omits them."""
    rollout: NotRequired[Sequence[Any]]
    """The fields of the member's ``RolloutProgress``. The file omits them."""
    standing: NotRequired[Sequence[Any]]
    """The fields of the member's ``Standing``. The file omits them."""
    group_labels: NotRequired[list[str]]
    """The last labels of the group that the member has seen. The file omits them."""
    release_names: NotRequired[dict[str, str]]
    """See ``ProgramRecord``. The file omits them."""


class ReportTable:
    """The latest report of each member."""

    def __init__(self, node_id: NodeId) -> None:
        self.node_id = node_id
        self.own = MemberReport(version=time.time_ns(), program={}, hashes=[], trace=[])
        self.others: dict[NodeId, MemberReport] = {}
        self._parts = ReportParts()
        self._heard_s: dict[NodeId, float] = {}
        """When each member has last sent a message itself."""
        self.original: Program | None = None
        """The program of the last run, if its log was applied again with changed commands."""
        self.has_new_label = False
        """Whether the program of the last run had another label."""
        self.stopped_at = math.inf
        """After a clean stop: the highest index that earlier runs may have acknowledged."""
        self.needed_fix: Mapping[str, int] = {}
        """Why the program of the last run has needed a fix; see ``FixRecord``."""

    def load(self, directory: Path) -> Program:
        """Read the file, if there is one; return this member's program of its last run."""
        return FILE.read(directory, self._parse) or {}

    def _parse(self, stored: dict[str, Any]) -> Program:
        self.receive(stored)
        self.stopped_at = float(stored.get("stopped_at", math.inf))
        self.needed_fix = {name: int(it) for name, it in dict(stored.get("needed_fix", {})).items()}
        last_run = stored["reports"].get(self.node_id, self.own)
        self.has_new_label = not self._has_own_label(last_run)
        previous: Program = last_run["program"]
        return {} if stored.get("original") == self.own["program"] else previous

    def _has_own_label(self, report: MemberReport) -> bool:
        return report.get("label", "") == self.own.get("label", "")

    def has_mixed_programs(self) -> bool:
        """Return whether different programs run with this member's label, or have run lately."""
        reports = [self.own, *self.with_own_label().values()]
        program = self.own["program"]
        return any(report.get("has_changed") or report["program"] != program for report in reports)

    def with_own_label(self) -> dict[NodeId, MemberReport]:
        """Return the reports of the other members that run the same commands as this member."""
        others = self.others.copy()
        return {name: report for name, report in others.items() if self._has_own_label(report)}

    def told_label(self, name: NodeId, age_max_s: float) -> str | None:
        """Return a member's label, if that member itself has reported within ``age_max_s``."""
        if name not in self.others or name not in self._heard_s:
            return None
        is_fresh = time.monotonic() - self._heard_s[name] < age_max_s
        return self.others[name].get("label", "") if is_fresh else None

    def programs(self) -> dict[NodeId, Program]:
        return {name: report["program"] for name, report in self._reports().items()}

    def file_content(self, **more: object) -> dict[str, Any]:
        """Return a copy for ``FILE.write``. Format 1 has the constant key ``upgraded``."""
        reports = {
            name: {**report, "hashes": [], "trace": [], "timers": []}
            for name, report in self._reports().items()
        }
        for report in reports.values():
            for key in ("switch", "rollout", "standing", "group_labels", "release_names"):
                report.pop(key, None)
        return {
            "format": 1,
            "upgraded": True,
            "reports": reports,
            "original": self.original,
            **more,
        }

    def message(
        self, known: Ranks | None = None, digests: Collection[str] | None = None
    ) -> dict[str, Any]:
        """Return the message for a member that has listed the ``known`` ranks and ``digests``."""
        reports = self._reports()
        self._parts.update(reports.values())
        ranks = {name: _rank(report) for name, report in reports.items()}
        sent = {name: reports[name] for name in newer(ranks, known or {})}
        message: dict[str, Any] = {
            "reports": {},
            "ranks": ranks,
            "digests": [*self._parts.by_digest],
        }
        if digests:
            digests = set(digests)
            message["short"] = {name: self._parts.shorten(it, digests) for name, it in sent.items()}
        else:
            message["reports"] = sent
        return message

    def keep_only(self, members: Collection[NodeId]) -> None:
        self.others = {name: report for name, report in self.others.items() if name in members}

    def _reports(self) -> dict[NodeId, MemberReport]:
        return {**self.others, self.node_id: self.own}

    def receive(self, table: Mapping[str, Any]) -> None:
        """Take the newer reports of another member's ``message``, or those of the file."""
        reports = {**table["reports"]}
        for name, short in table.get("short", {}).items():
            if whole := self._parts.expand(short):  # otherwise the ranks show that it is missing
                reports[name] = whole
        for name, report in reports.items():
            if not report.keys() >= {"version", "program", "hashes", "trace"}:
                raise ValueError("a report is incomplete")
            if name == self.node_id:
                if report["version"] > self.own["version"]:  # the clock was set back
                    self.own["version"] = report["version"] + 1
            elif name not in self.others or _rank(report) > _rank(self.others[name]):
                self.others[name] = report
        ranks = table.get("ranks", {})  # the file has none
        sender = next(reversed(ranks), "")  # a member lists its own report last
        # A message that was meant for the previous leader may omit a report that is missing here.
        # An older report must not count as fresh then, because it may have another label.
        if sender in self.others and _rank(self.others[sender]) >= tuple(ranks[sender]):
            self._heard_s[sender] = time.monotonic()


def newer(ranks: Ranks, known: Ranks) -> list[NodeId]:
    """Return the members whose reports would change a table with the ``known`` ranks."""
    return [name for name, rank in ranks.items() if tuple(rank) > tuple(known.get(name, ()))]


def _rank(report: MemberReport) -> tuple[int, bool]:
    """A report from the file lacks the progress, so the complete one of its version replaces it."""
    return report["version"], "switch" in report
