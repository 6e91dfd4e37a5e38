"""``raftyard jobs``: find out why the jobs of a queue fail, and retry or discard all of them."""

from __future__ import annotations

import math
import sys
from collections.abc import Sequence

import click

from consensus.cli.common import fail, timeout_s, with_client
from consensus.cli.output import duration, print_table
from consensus.client.client import SyncClient
from consensus.client.queues import (
    EXPIRED,
    PAGE_JOBS,
    CauseCount,
    JobFailure,
    RemoteQueue,
    first_ids,
    is_refusal,
)

_ids = click.option(
    "--id", "ids", type=click.IntRange(1), multiple=True, help="Only this job. Can be repeated."
)
_causes = click.option(
    "--cause",
    "causes",
    multiple=True,
    help="Only the jobs with this cause in `raftyard jobs failures`. Can be repeated.",
)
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
    """Count the jobs whose latest delivery has failed, by state and cause."""
    queue, rows = _Queue(client, machine), []
    for state, cause, count, latest_ms, ids in queue.causes():
        latest = f"{duration(max(0, queue.now_ms - latest_ms) / 1000)} ago" if latest_ms else "-"
        rows.append((state, cause, count, latest, ids))
    if rows:
        print_table(("state", "cause", "jobs", "latest", "IDs"), rows)
    else:
        click.echo("no job has a recorded failure")


@jobs.command()
@click.argument("state", type=click.Choice(["delayed", "failed"]))
@_ids
@_causes
@_machine
@with_client
def retry(
    client: SyncClient, state: str, ids: Sequence[int], causes: Sequence[str], machine: str
) -> None:
    """Retry all failed jobs, or run the waiting retries of delayed jobs now.

    Jobs that your program has delayed stay delayed. Unless you select them, failed jobs whose
    claims have expired are skipped, because one of them may kill its worker. You can interrupt and
    repeat this command.
    """
    queue = _Queue(client, machine)
    found = queue.failures(state, ids, causes)
    chosen = [each for each in found if ids or causes or each.cause != EXPIRED]
    queue.change("retry_failed", state, chosen, "retried")
    if len(chosen) < len(found):
        skipped = [each for each in found if each.cause == EXPIRED]
        click.echo(
            f"skipped {_count(len(skipped))} with an expired claim: {first_ids(skipped)}. Such a "
            f'job may kill its worker, so retry one at a time with --id, or all with --cause "'
            f'{EXPIRED}"'
        )


@jobs.command()
@click.argument("state", type=click.Choice(["failed"]))
@_ids
@_causes
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@_machine
@with_client
def discard(
    client: SyncClient,
    state: str,
    ids: Sequence[int],
    causes: Sequence[str],
    yes: bool,
    machine: str,
) -> None:
    """Discard all failed jobs. This cannot be undone."""
    queue = _Queue(client, machine)
    found = queue.failures(state, ids, causes)
    if found and not yes:
        effect = f"this discards {_count(len(found))} of {queue.name} for good"
        if not (sys.stdin and sys.stdin.isatty()):
            fail(f"{effect}. Add --yes to confirm it")
        click.confirm(f"{effect}. Continue?", abort=True, err=True)
    queue.change("discard_failed", state, found, "discarded")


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

    def causes(self) -> list[CauseCount]:
        return self._dispatcher.portal.run(self._remote.causes(), writes=False)

    def failures(self, state: str, ids: Sequence[int], causes: Sequence[str]) -> list[JobFailure]:
        """Return the jobs that ``--id`` and ``--cause`` select; without these options, all."""
        listing = self._remote.failures(state, min(ids, default=1) - 1, max(ids, default=math.inf))
        found = self._dispatcher.portal.run(listing, writes=False)
        if missing := set(ids) - {each.id for each in found}:
            fail(
                f"job {min(missing)} is not among the {state} jobs whose latest delivery has failed"
            )
        found = [each for each in found if not ids or each.id in ids]
        present = {each.cause for each in found}
        if absent := set(causes) - present:
            others = f". Their causes are: {', '.join(sorted(present))}" if present else ""
            fail(f'none of these {state} jobs has the cause "{min(absent)}"{others}')
        return [each for each in found if not causes or each.cause in causes]

    def change(self, command: str, state: str, listed: Sequence[JobFailure], verb: str) -> None:
        """Send a command for each listed job, so that a job that fails again gets no second one."""
        changed = refused = 0
        try:
            with click.progressbar(
                length=len(listed), label=f"{_count(len(listed))} listed", file=sys.stderr
            ) as progress:
                for first in range(0, len(listed), PAGE_JOBS):
                    ids = [each.id for each in listed[first : first + PAGE_JOBS]]
                    changes = self._dispatcher.portal.run(self._remote.change(command, state, ids))
                    refused += sum(map(is_refusal, changes.results.values()))
                    changed = first + len(changes.results) - refused
                    if changes.error:
                        raise changes.error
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
