"""What a member tells the others about its trust in its own state; see ``checks.divergence``."""

from __future__ import annotations

import enum
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from consensus.services.reports.table import MemberReport, ReportTable


class Trust(enum.StrEnum):
    """Whether a member may use its state."""

    TRUSTED = "trusted"
    UNVERIFIED = "unverified"
    """The group was split, and this state has not been compared with the right one yet."""
    OUTVOTED = "outvoted"
    """The state differs from the right one, and is about to be replaced."""
    EXCLUDED = "excluded"
    """The state differs again soon after a rebuild, so only an operator replaces it."""


class Split(NamedTuple):
    """The latest time that the voters disagreed without a majority, or an operator chose a state.

    Members spread it in their reports, and each keeps the greatest value that it has seen. The
    order of the fields makes that work: a later split replaces an earlier one, the end of a split
    replaces its beginning, and all members end up with the same of two simultaneous choices.

    Args:
        number: counts splits and choices. Log indexes would not do, because a recovery reuses them.
        is_settled: whether the group knows the right state.
        chosen: the member whose state an operator has chosen, or "".
        index: a comparison before this log index proves nothing, because the states were equal.
        members: the members at the time of the settlement. Later ones have nothing to prove.
        cause, part: the description of the difference, and the name of the part that differs.
    """

    number: int = 0
    is_settled: bool = True
    chosen: str = ""
    index: int = 0  # type: ignore[assignment]
    members: Sequence[str] = ()
    cause: str = ""
    part: str = ""

    @classmethod
    def from_fields(cls, fields: Sequence[Any]) -> Split:
        split = cls(*fields[: len(cls._fields)])
        return split._replace(members=tuple(split.members))

    def is_same_event(self, other: Split) -> bool:
        return (self.number, self.chosen) == (other.number, other.chosen)


class Standing(NamedTuple):
    """The key ``standing`` of a report. It is sent by position, so only append fields.

    Args:
        needs_copy: the member has yet to save its state, so no snapshot may replace that.
        wants_hashes: it needs another comparison soon.
    """

    trust: Trust = Trust.TRUSTED
    split: Split = Split()
    needs_copy: bool = False
    wants_hashes: bool = False

    @property
    def is_stopped(self) -> bool:
        """Whether the member rejects commands and linearizable queries."""
        return self.trust is not Trust.TRUSTED

    @property
    def is_distrusted(self) -> bool:
        """Whether another state takes precedence. In an open split, no state does."""
        return self.is_stopped and (self.split.is_settled or self.trust is not Trust.UNVERIFIED)


def standing_of(report: MemberReport | None) -> Standing:
    """Return the standing in a report. A member that has told none is trusted."""
    if report is None or "standing" not in report:
        return Standing()
    trust, split, *flags = report["standing"][: len(Standing._fields)]
    return Standing(Trust(trust), Split.from_fields(split), *flags)


def without_distrusted(names: Iterable[str], table: ReportTable) -> list[str]:
    """Return the other members that would accept the leadership, as far as their states matter."""
    return [name for name in names if not standing_of(table.others.get(name)).is_distrusted]
