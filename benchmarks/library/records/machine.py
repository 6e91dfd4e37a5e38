"""The scheduler without indexes and pages."""

from collections.abc import Mapping

from benchmarks.library.scheduler.machine import PAGE_ROWS, Job, Request, Scheduler
from consensus import Table, command, query


class PlainScheduler(Scheduler, atomic=True):
    """A second table has the priorities and numbers of the waiting jobs."""

    def __init__(self) -> None:
        super().__init__()
        self.waiting: Table[tuple[int, int], None] = Table()

    def _new_table(self) -> Table[int, Job]:
        return Table()

    def _next_job(self) -> Job:
        (_, number), _ = self.waiting.popitem()
        return self.jobs[number]

    @command
    def submit(self, request: Request) -> Job:
        job = super().submit(request)
        self.waiting[request.priority, job.number] = None
        return job

    @command
    def release(self, number: int) -> None:
        super().release(number)
        self.waiting[self.jobs[number].request.priority, number] = None

    @query
    def page(self) -> Mapping[int, Job]:
        return dict(self.jobs.range(0, PAGE_ROWS))
