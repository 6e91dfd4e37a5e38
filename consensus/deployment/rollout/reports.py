"""Puts a member's ``RolloutProgress`` into its report, and reads that of the others.

Members exchange reports through the leader, outside the log. A report is a dictionary. Its key
``rollout`` says how far the member has prepared a new program, and ``switch`` how far it has
followed the switch.
"""

from __future__ import annotations

from consensus.deployment.rollout.rules import Group, RolloutProgress
from consensus.deployment.switch.drops import Drops
from consensus.deployment.switch.reports import SwitchReports
from consensus.deployment.switch.rules import SwitchProgress
from consensus.services.reports.table import MemberReport, ReportTable


def read_progress(report: MemberReport) -> RolloutProgress:
    """Return the progress in a report, ignoring any fields that a later release has added."""
    return RolloutProgress(*report.get("rollout", ())[: len(RolloutProgress._fields)])


class RolloutReports:
    """Reads and writes the key ``rollout`` of the reports in ``table``."""

    def __init__(self, switches: SwitchReports, drops: Drops, table: ReportTable) -> None:
        self._drops = drops
        self._switches = switches
        self._table = table
        self.own = RolloutProgress()

    def publish(self, progress: RolloutProgress) -> bool:
        """Replace this member's progress, and return whether it has changed."""
        if progress == self.own:
            return False
        self.own = self._table.own["rollout"] = progress
        self._table.own["version"] += 1
        return True

    def _all(self) -> dict[str, RolloutProgress]:
        """Return the last progress of every member that has reported, including this one.

        A report without the key ``switch`` is ignored, because it may be a copy from before a
        restart. A file that Raftyard 0.7 has saved can have ``rollout``, but never has ``switch``.
        """
        others = {
            name: read_progress(report)
            for name, report in self._table.others.copy().items()
            if "switch" in report
        }
        return {**others, self._table.node_id: self.own}

    def has_preparation(self) -> bool:
        """Return whether any member takes part in a rollout, according to its last report."""
        return any(progress.preparation for progress in self._all().values())

    def unconfirmed_voters(self, age_max_s: float) -> set[str]:
        """Return the voters that have not reported to this leader within ``age_max_s``."""
        return {*self._switches.voters()} - self._switches.reporting(age_max_s)

    def group(self) -> Group:
        """Return this member's view of the group, as the input for the rules of a rollout."""
        answering = self._switches.answering()
        rollouts = {name: each for name, each in self._all().items() if name in answering}
        everyone = {name: answering.get(name, SwitchProgress()) for name in self._drops.members()}
        switches = self._switches
        return Group(
            switches.members(), rollouts, switches.voters(), everyone, switches.earlier_labels()
        )
