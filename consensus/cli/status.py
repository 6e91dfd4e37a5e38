"""``raftyard`` commands that show the report of a group."""

from __future__ import annotations

import asyncio
import json
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from typing import Any, Final

import click

from consensus.cli.common import EXIT_FAILED, fail, timeout_s, with_client
from consensus.cli.diagnosis import diagnosis
from consensus.cli.output import duration, one_line, print_table, print_wrapped
from consensus.client.client import SyncClient
from consensus.errors import ReadFailed
from consensus.machines.source.distributions import RELEASE_NAMES
from consensus.operations import LISTED_TIMERS_MAX
from consensus.problems import Code, Problem, problems_in
from consensus.problems.codes import COMMANDS_WAIT_CODES
from consensus.report import GroupReport, MemberView, is_slow
from consensus.report.serialization import to_json

NAMED_CONSUMERS_MAX: Final = 5
_PREPARATIONS: Final = {"running": "preparing", "failed": "FAILED", "aborted": "ABORTED"}

_json = click.option("--json", "as_json", is_flag=True, help="Print all fields as JSON.")


@click.command()
@_json
@click.option(
    "--for-support",
    is_flag=True,
    help="Print the report, the health and the versions as JSON, without any stored data.",
)
@with_client
def status(client: SyncClient, as_json: bool, for_support: bool) -> None:
    """Show the group's members, problems and other details.

    The details include backups, timers, event consumers and job queues. One endpoint is enough to
    see the whole group. With --json, the entry for each endpoint contains that member's status, and
    the group's status under "report".

    Exits with 1 if an endpoint does not answer, or if two different groups are found.
    """
    if for_support:
        click.echo(diagnosis(client, timeout_s()))
        return
    statuses, report = asyncio.run(_read(client, timeout_s()))
    errors = [fields["error"] for fields in statuses.values() if "error" in fields]
    if as_json:
        more = {"report": report.to_json()} if report else {}
        answers = {at: each if "error" in each else each | more for at, each in statuses.items()}
        click.echo(json.dumps(answers, indent=1))
    else:
        if report:
            _print_report(report)
            _print_outsiders(report, statuses)
        for error in errors:
            print_wrapped(error, "endpoint".ljust(14))
    problems = [problem for fields in statuses.values() for problem in problems_in(fields)]
    if errors or any(it.code is Code.OTHER_GROUP and not it.is_warning for it in problems):
        sys.exit(EXIT_FAILED)


async def _read(client: SyncClient, timeout_s: float) -> tuple[dict[str, Any], GroupReport | None]:
    """Return the status of each endpoint and the report, and wait for a silent endpoint once."""
    statuses = asyncio.ensure_future(client.status.aio(timeout_s))
    try:
        report = await client.report.aio(timeout_s)
    except ReadFailed:
        report = None
    return await statuses, report


def _print_report(report: GroupReport) -> None:
    print_wrapped(_headline(report))
    click.echo()
    columns = "member", "role", "release", "contact", "lag", "applied", "state"
    print_table(columns, map(_member_row, report.members))
    click.echo()
    for problem, members in report.problems.items():
        place = f" on {', '.join(members)}" if members else ""
        print_wrapped(f"{problem.severity} {problem.code}{place}")
        print_wrapped(problem.cause, "  ")
        print_wrapped(problem.remedy, "  remedy: ")
        click.echo()
    for label, text in _facts(report):
        print_wrapped(text, label.ljust(14))


def _print_outsiders(report: GroupReport, statuses: dict[str, Any]) -> None:
    """Print the errors of the endpoints that the group does not hear, such as one that joins."""
    shown = report.problems
    heard = {member.name for member in report.members if member.reachable}
    for endpoint, fields in statuses.items():
        if fields.get("name") in heard:
            continue
        for problem in problems_in(fields):
            if not problem.is_warning and problem not in shown:
                text = f"{endpoint} has the error {problem.code}: {problem.text}"
                print_wrapped(text, "endpoint".ljust(14))


def _headline(report: GroupReport) -> str:
    if report.leader is None:
        return f"There is no leader in term {report.term}."
    text = f"{report.leader} leads in term {report.term}."
    leader = report.details.get(report.leader)
    codes = {problem.code for problem in leader.problems} if leader else set()
    if codes.intersection(COMMANDS_WAIT_CODES):
        text += " Commands wait."
    elif Code.STATE_DIFFERS in codes:  # the group may reject all commands
        text += " The members' states differ."
    elif (count := report.tolerated_failures) is not None:
        text += f" The group tolerates {count or 'no'} further failure{'s' * (count > 1)}."
    if not report.from_leader:
        text += f" The leader sent no report, so this is only what {report.reporter} knows."
    return text


def _member_row(member: MemberView) -> list[object]:
    contact = "-" if member.last_contact_s is None else duration(member.last_contact_s)
    lag = "-" if member.lag is None else member.lag
    applied = member.details.applied_index if member.details else "-"
    release = member.release or "-"
    return [member.name, member.role, release, contact, lag, applied, member_state(member)]


def member_state(member: MemberView) -> str:
    """Return a member's condition in a word or two."""
    details = member.details
    if details and details.halted:
        return "halted"
    if member.refusal:
        return "REFUSED"
    if is_slow(details) and (member.reachable or member.problem):
        return "SLOW"
    if member.problem:
        return "SLOW" if member.problem.code is Code.MEMBER_SLOW else "CUT OFF"
    if not member.reachable:
        return "unknown" if member.reachable is None else "DOWN"
    if details and details.preparation:
        return _PREPARATIONS.get(details.preparation, details.preparation)
    if details and details.paused_index:
        return "paused"
    if not member.available:
        return "catching up"
    problems = details.problems if details else ()
    return min((each.severity.value for each in problems), default="ok")


def _facts(report: GroupReport) -> Iterator[tuple[str, str]]:
    """Yield the label and the text of each line after the problems."""
    yield from _labels(report)
    yield from _rollout(report)
    yield "backup", _backup(report)
    if not reports_state(report):
        yield "timers", _not_reported(report)
    if (pending := sum(report.timers_pending.values())) or report.failing_timers:
        text = f"{pending} pending, {len(report.failing_timers)} failing"
        text += f", {report.timers_kept} kept for a retry" if report.timers_kept else ""
        yield "timers", f"{text}; see `raftyard timers`"
    if consumers := sorted(report.consumers, key=lambda each: -each.lag):
        lags = [f"{each.name} {each.lag} behind" for each in consumers[:NAMED_CONSUMERS_MAX]]
        yield "consumers", f"{', '.join(lags)}; see `raftyard consumers`"
    for machine, jobs in report.jobs.items():
        yield "jobs", f"{machine}: " + ", ".join(f"{n} {state}" for state, n in jobs.items())
    slow, versions, priorities = defaultdict(list), defaultdict(list), []
    for name, details in report.details.items():
        if details.running_query:
            seconds = duration(details.running_query_s)
            yield "slow query", f"{details.running_query} has been running on {name} for {seconds}"
        for call in details.slow_calls:
            slow[call.kind, f"{call.machine}.{call.method}"].append(f"{call.count} on {name}")
        for machine, each in details.versions.items():
            if each.declared > 1:
                has = f" (has {each.declared})" if each.declared > each.active else ""
                versions[f"{machine} {each.active}{has}"].append(name)
        if details.leader_priority:
            priorities.append(f"{details.leader_priority} on {name}")
    for (kind, method), counts in slow.items():
        yield f"slow {kind}", f"{method}, calls since the start: {', '.join(counts)}"
    for version, names in versions.items():
        yield "version", f"{version} on {', '.join(names)}"
    if priorities:
        yield "priority", ", ".join(priorities)


def _labels(report: GroupReport) -> Iterator[tuple[str, str]]:
    """Yield a line for each label of the group or a member, unless there is only the empty one."""
    members: dict[str, list[str]] = {report.label: []}
    for name, details in report.details.items():
        members.setdefault(details.label, []).append(name)
    if not any(members):
        return
    # The log of a paused member can have later switches than the member has applied.
    is_known = not all(details.paused_index for details in report.details.values())
    for label, names in members.items():
        remark = " (the group's)" if label == report.label and is_known else ""
        yield "label", f"{_named(label)}{remark} on {', '.join(names) or 'no member'}"


def _named(label: str) -> str:
    return f"{label} ({RELEASE_NAMES[label]})" if label in RELEASE_NAMES else label or "none"


def _rollout(report: GroupReport) -> Iterator[tuple[str, str]]:
    """Yield a line if members take part in a rollout. The table has the state of each."""
    running = [member.details for member in report.members if member.reachable and member.details]
    if taking_part := [details for details in running if details.preparation]:
        labels = ", ".join(sorted({_named(details.label) for details in taking_part}))
        elapsed = duration(max(details.preparation_s for details in taking_part))
        voters = sum(member.role != "learner" for member in report.members)
        applying = f"{report.applying_voters} of {voters} voters can apply commands"
        yield "rollout", f"to {labels} for {elapsed}; {applying}"


def _backup(report: GroupReport) -> str:
    if report.last_backup:
        name, age_s = report.last_backup
        backup = report.details[name].backup
        return f"{duration(age_s)} ago on {name}: {backup and backup.path}{_upload(report)}"
    if scheduled := [name for name, each in report.details.items() if each.backup]:
        return f"NONE yet; scheduled on {', '.join(scheduled)}"
    return "NONE scheduled; see --backup-dir of `raftyard serve`"


def _upload(report: GroupReport) -> str:
    backups = [each.backup for each in report.details.values() if each.backup]
    times_ms = [each.uploaded_ms for each in backups if each.uploaded_ms is not None]
    if not any(times_ms):
        return "; NO upload since the members started" if times_ms else ""
    return f"; last upload {duration(max(0, time.time() - max(times_ms) / 1000))} ago"


def reports_state(report: GroupReport) -> bool:
    """Return whether the reporter has told its timers and consumers, and not only its status."""
    return all(each.release for each in report.members if each.name == report.reporter)


def _not_reported(report: GroupReport) -> str:
    return (
        f"not known, because {report.reporter} has sent no report in time. It may be starting, or "
        "waiting for the leader: try again, or raise --timeout"
    )


@click.command()
@click.option("--strict", is_flag=True, help="Also fail on warnings, such as a voter that is down.")
@with_client
def health(client: SyncClient, strict: bool) -> None:
    """Check the health of each member.

    Exits with 1 if a member is not ready or reports an error. Warnings count only with --strict.
    """
    found = client.health(timeout_s())
    for endpoint, each in found.items():
        texts = ("healthy", *each.problems) if each else each.problems
        line = one_line("; ".join(texts)) or "not ready"
        codes = [Problem.of(problem).code for problem in each.problems]
        is_silent = not each.live and codes == [Code.MEMBER_UNREACHABLE]
        click.echo(line if is_silent else f"{endpoint}: {line}")  # that problem names the endpoint
    if not all(found.values()) or (strict and any(each.problems for each in found.values())):
        sys.exit(EXIT_FAILED)


@click.command()
@click.option(
    "-n",
    "--limit",
    type=click.IntRange(0, LISTED_TIMERS_MAX),
    default=20,
    show_default=True,
    help="Number of pending timers to list.",
)
@click.option(
    "--offset",
    type=click.IntRange(0),
    default=0,
    help="Number of pending timers to skip, for pagination.",
)
@click.option("--retry", is_flag=True, help="Run the kept timers again.")
@click.option("--discard", is_flag=True, help="Delete the kept timers of --command.")
@click.option("--command", default="", help="Select the timers of a command, such as Shop.expire.")
@click.option("--timer-key", default="", help="Select one timer of --command, by its listed key.")
@_json
@with_client
def timers(
    client: SyncClient,
    *,
    limit: int,
    offset: int,
    retry: bool,
    discard: bool,
    command: str,
    timer_key: str,
    as_json: bool,
) -> None:
    """List failing and pending timers.

    Pending timers are sorted by their next run. A one-time timer whose command has failed is kept
    until it succeeds in a retry, or you discard it.
    """
    if not (retry or discard or command or timer_key):
        _list_timers(client, limit, offset, as_json)
        return
    if retry == discard:
        raise click.UsageError("pass either --retry or --discard")
    if (discard or timer_key) and not command:
        raise click.UsageError("--discard and --timer-key need a --command, such as Shop.expire")
    count = (client.retry_timers if retry else client.discard_timers)(command, timer_key)
    if command and not count:
        fail("no kept timer matches. Pass the command and the key as listed, with any quotes")
    done = "due again" if retry else "discarded"
    click.echo(json.dumps({"count": count}) if as_json else f"kept timers {done}: {count}")


def _list_timers(client: SyncClient, limit: int, offset: int, as_json: bool) -> None:
    report = client.report(timeout_s())
    if not reports_state(report):
        fail(f"timers are {_not_reported(report)}")
    pending, failing = client.list_timers(offset, limit), report.failing_timers
    if as_json:
        fields = {"counts": report.timers_pending, "pending": pending, "failing": failing}
        click.echo(json.dumps(to_json({**fields, "kept": report.timers_kept}), indent=1))
        return
    if failing:
        rows = [
            (
                f"{each.machine}.{each.command}",
                _relative(each.failed_ms - report.time_ms),
                each.failures,
                each.error,
                each.outlook,
                duration(each.every_s) if each.every_s else "-",
                each.key,
                each.arguments,
            )
            for each in failing
        ]
        outcome = "failing", "last run", "failures", "error", "state"
        print_table((*outcome, "period", "key", "arguments"), rows)
        if report.timers_kept:
            click.echo(f"kept timers: {report.timers_kept}; see --retry and --discard")
        click.echo()
    if pending:
        print_table(
            ("pending", "due", "period", "key"),
            (
                (
                    f"{each.machine}.{each.command}",
                    _relative(each.due_ms - report.time_ms),
                    duration(each.every_s) if each.every_s else "-",
                    each.key,
                )
                for each in pending
            ),
        )
    click.echo(f"{len(pending)} of {sum(report.timers_pending.values())} pending timers")


def _relative(ms: int) -> str:
    return f"in {duration(ms / 1000)}" if ms > 0 else f"{duration(-ms / 1000)} ago"
