"""``raftyard jobs``: find out why the jobs of a queue fail, and retry or discard all of them."""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Sequence
from typing import Final

import click

from consensus.cli.common import fail, timeout_s, with_client
from consensus.cli.output import duration, print_table
from consensus.remote.client import SyncClient
from consensus.remote.queues import EXPIRED, PAGE_JOBS, Failure, RemoteQueue, is_refusal

STATES: Final = ("delayed", "failed")
SHOWN_IDS_MAX: Final = 10

_machine = click.option(
    "--machine", default="", help="Name of the queue, if the group has several."
)


@click.group()
def jobs() -> None:
    """Inspect, retry and discard a queue's failing jobs."""


@jobs.command()
@_machine
@with_client
def failures(client: SyncClient, machine: str) -> None:
    """Count the delayed and failed jobs by the cause of their last failure."""
    queue, rows = _Queue(client, machine), []
    for state in STATES:
        by_cause = defaultdict(list)
        for failure in queue.failures(state):
            by_cause[failure.cause].append(failure)
        for cause, found in sorted(by_cause.items(), key=lambda pair: -len(pair[1])):
            age_s = max(0, queue.now_ms - max(each.time_ms for each in found)) / 1000
            latest = f"{duration(age_s)} ago" if cause else "-"
            rows.append((state, cause or "not recorded", len(found), latest, _ids(found)))
    if rows:
        print_table(("state", "cause", "jobs", "latest", "IDs"), rows)
    else:
        click.echo("no job has failed for good, and no delayed job has a recorded failure")


@jobs.command()
@click.argument("state", type=click.Choice(STATES))
@click.option("--id", "only", type=int, help="Retry only this job, even if its claim has expired.")
@click.option("--expired", is_flag=True, help="Also retry the jobs whose claims have expired.")
@_machine
@with_client
def retry(client: SyncClient, state: str, only: int | None, expired: bool, machine: str) -> None:
    """Retry all failed jobs, or run the waiting retries of delayed jobs now.

    Jobs that your program has delayed stay delayed. Failed jobs whose claims have expired are
    skipped, because one of them may kill its worker. You can interrupt and repeat this command.
    """
    queue = _Queue(client, machine)
    found = queue.failures(state)
    if only is not None and not (found := [each for each in found if each.id == only]):
        fail(f"job {only} is not among the {state} jobs that can be retried")
    chosen = [each for each in found if expired or only or each.cause != EXPIRED]
    if state == "delayed" and not found:
        click.echo(
            "no delayed job has a recorded failure. Failures are recorded once all members and "
            "workers run Raftyard 0.12 or later"
        )
        return
    queue.change("retry_failed", chosen, "retried")
    if len(chosen) < len(found):
        skipped = [each for each in found if each.cause == EXPIRED]
        click.echo(
            f"skipped {_count(len(skipped))} with an expired claim: {_ids(skipped)}. Such a job "
            "may kill its worker, so retry one at a time with --id, or all with --expired"
        )


@jobs.command()
@click.argument("state", type=click.Choice(["failed"]))
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@_machine
@with_client
def discard(client: SyncClient, state: str, yes: bool, machine: str) -> None:
    """Discard all failed jobs. This cannot be undone."""
    queue = _Queue(client, machine)
    found = queue.failures(state)
    if found and not yes:
        effect = f"this discards {_count(len(found))} of {queue.name} for good"
        if not (sys.stdin and sys.stdin.isatty()):
            fail(f"{effect}. Add --yes to confirm it")
        click.confirm(f"{effect}. Continue?", abort=True, err=True)
    queue.change("discard_failed", found, "discarded")


class _Queue:
    """Blocking access to the queue that ``--machine`` names, or to the group's only queue."""

    def __init__(self, client: SyncClient, name: str) -> None:
        report = client.report(timeout_s())
        if not report.jobs:
            fail(f"{report.reporter} reports no queues")
        if name not in report.jobs and (name or len(report.jobs) > 1):
            fail(f"pass the name of a queue as --machine: {', '.join(report.jobs)}")
        self.name = name or next(iter(report.jobs))
        self.now_ms = report.time_ms
        self._dispatcher = client._get_dispatcher()
        self._remote = RemoteQueue(self._dispatcher, self.name, timeout_s())

    def failures(self, state: str) -> list[Failure]:
        return self._dispatcher.portal.run(self._remote.failures(state), writes=False)

    def change(self, command: str, listed: Sequence[Failure], verb: str) -> None:
        """Send a command for each listed job, so that a job that fails again gets no second one."""
        changed = refused = 0
        try:
            with click.progressbar(
                length=len(listed), label=f"{_count(len(listed))} listed", file=sys.stderr
            ) as progress:
                for first in range(0, len(listed), PAGE_JOBS):
                    ids = [each.id for each in listed[first : first + PAGE_JOBS]]
                    results = self._dispatcher.portal.run(self._remote.change(command, ids))
                    refused += sum(map(is_refusal, results))
                    changed = first + len(ids) - refused
                    progress.update(len(ids))
        except BaseException:
            click.echo(
                f"{verb} at least {changed} of {_count(len(listed))}. Repeat the command for the "
                "others",
                err=True,
            )
            raise
        others = f"; {refused} had left that state meanwhile" if refused else ""
        click.echo(f"{verb} {_count(changed)}{others}")


def _count(number: int) -> str:
    return f"{number} job{'' if number == 1 else 's'}"


def _ids(found: Sequence[Failure]) -> str:
    shown = ", ".join(str(each.id) for each in found[:SHOWN_IDS_MAX])
    return f"{shown}, ..." if len(found) > SHOWN_IDS_MAX else shown
