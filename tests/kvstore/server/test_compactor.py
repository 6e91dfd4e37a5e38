"""Automatic compaction with a simulated clock."""

from __future__ import annotations

import pytest

from kvstore.errors import COMPACTED, NO_LEADER, EtcdError
from kvstore.server.compactor import AutoCompactor
from kvstore.server.config import AutoCompaction


class Member:
    """A revision, leadership, and the compactions."""

    def __init__(self, rule: AutoCompaction) -> None:
        self.revision = 1
        self.leads = True
        self.fails = False
        self.compacted: list[int] = []
        self.compactor = AutoCompactor(
            rule, lambda: self.revision, lambda: self.leads, self._compact
        )

    async def _compact(self, revision: int) -> None:
        if self.fails:
            raise EtcdError(NO_LEADER)
        self.compacted.append(revision)

    async def run(self, start_s: float, end_s: float, per_check: int = 10) -> None:
        """Check at every interval from start to end, with writes between."""
        now_s = start_s
        while now_s <= end_s:
            await self.compactor.check(now_s)
            self.revision += per_check
            now_s += self.compactor.interval_s


async def test_revision_mode_keeps_the_last_revisions() -> None:
    member = Member(AutoCompaction("revision", retention_revisions=100))
    for revision, expected in ((50, []), (101, [1]), (101, [1]), (350, [1, 250])):
        member.revision = revision
        await member.compactor.check(0.0)
        assert member.compacted == expected


async def test_periodic_mode_keeps_the_retention_period() -> None:
    member = Member(AutoCompaction("periodic", retention_s=600.0))
    assert member.compactor.interval_s == 60.0
    await member.run(0.0, 599.0)
    assert member.compacted == [], "nothing is old enough yet"
    await member.run(600.0, 1800.0)
    assert member.compacted == [1, 101, 201], "once a period, up to where it began"


async def test_periodic_mode_compacts_at_least_once_per_hour() -> None:
    member = Member(AutoCompaction("periodic", retention_s=24 * 3600.0))
    assert member.compactor.interval_s == 360.0
    await member.run(0.0, 26 * 3600.0)
    assert len(member.compacted) == 3
    assert member.compacted == sorted(member.compacted)


async def test_a_new_leader_continues_the_compactions() -> None:
    member = Member(AutoCompaction("periodic", retention_s=600.0))
    member.leads = False
    await member.run(0.0, 1200.0)
    assert member.compacted == []
    member.leads = True
    await member.run(1260.0, 1260.0)
    assert member.compacted == [111]


async def test_a_failed_compaction_is_repeated() -> None:
    member = Member(AutoCompaction("periodic", retention_s=600.0))
    member.fails = True
    await member.run(0.0, 660.0)
    assert member.compacted == []
    member.fails = False
    await member.run(720.0, 720.0)
    assert member.compacted == [pytest.approx(21)]


async def test_a_retention_of_many_months() -> None:
    """The number of samples is limited, but they cover the retention period."""
    member = Member(AutoCompaction("periodic", retention_s=3000 * 3600.0))
    await member.run(0.0, 3002 * 3600.0)
    assert member.compacted
    begun = 10 * 3602 * 3600 / 360  # ten revisions were written at each look
    assert member.compacted[-1] < begun - 10 * 3000 * 3600 / 360 + 10 * 600


async def test_a_compacted_revision_is_not_proposed_again() -> None:
    proposed = []

    async def compact(revision: int) -> None:
        proposed.append(revision)
        raise EtcdError(COMPACTED)

    rule = AutoCompaction("revision", retention_revisions=1)
    compactor = AutoCompactor(rule, lambda: 5, lambda: True, compact)
    await compactor.check(0)
    await compactor.check(300)
    assert proposed == [4]
