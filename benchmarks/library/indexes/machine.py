"""The scheduler's jobs by their owners: without an index, with an index, or with a second table."""

from __future__ import annotations

from collections import Counter
from datetime import UTC, datetime
from itertools import islice
from typing import Any, Final

from benchmarks.library.scheduler.machine import PAGE_ROWS, Claim, Job, Phase, sample_request
from consensus import MethodMachine, Table, command, query

OWNERS: Final = 20
NOON: Final = datetime(2030, 1, 1, 12, tzinfo=UTC)


def new_job(number: int, owner: str = "") -> Job:
    request = sample_request(number)
    request.owner = owner or f"team {number % OWNERS}"
    claim = Claim(worker="w1", until=NOON)
    return Job(number=number, request=request, submitted=NOON, phase=Phase.ACTIVE, claim=claim)


class Jobs(MethodMachine, atomic=True):
    """Its first lookup builds the index, so that it also runs with a release without indexes."""

    def __init__(self, jobs: Table[int, Job] | None = None, second: bool = False) -> None:
        self.jobs: Table[int, Job] = Table() if jobs is None else jobs.copy()
        self.by_owner: Table[tuple[str, int], None] = Table()
        self.has_second = second

    @command
    def insert(self, count: int) -> None:
        for number in range(len(self.jobs), len(self.jobs) + count):
            self._add(new_job(number))

    @command
    def insert_unique(self, count: int) -> None:
        for number in range(len(self.jobs), len(self.jobs) + count):
            owner = f"person {number * 7919 % 1_000_003}"
            if self.has_second:
                assert next(self.by_owner.prefix(owner), None) is None
            else:
                assert not self.jobs.where(request__owner=owner)
            self._add(new_job(number, owner))

    def _add(self, job: Job) -> None:
        self.jobs[job.number] = job
        if self.has_second:
            self.by_owner[job.request.owner, job.number] = None

    @command
    def reassign(self, number: int) -> None:
        request = self.jobs[number].request
        former = request.owner
        request.owner = f"team {(int(former.split()[1]) + 1) % OWNERS}"
        if self.has_second:
            del self.by_owner[former, number]
            self.by_owner[request.owner, number] = None

    @command
    def fill_second(self) -> None:
        self.by_owner = Table({(f"team {number % OWNERS}", number): None for number in self.jobs})

    @query
    def count_by(self) -> dict[str, int]:
        return self.jobs.count_by("request.owner")

    @query
    def count_in_loop(self) -> dict[str, int]:
        return dict(Counter(job.request.owner for job in self.jobs.values()))

    @query
    def page(self, first: int) -> tuple[Any, Any]:
        if hasattr(Table, "page"):
            return self.jobs.order_by(start=first).page(PAGE_ROWS)
        return dict(islice(self.jobs.range(first), PAGE_ROWS)), first + PAGE_ROWS
