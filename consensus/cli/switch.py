"""``raftyard switch`` changes the program of a group at one log index."""

from __future__ import annotations

import contextlib
import shutil
import subprocess
import time
from collections.abc import Sequence
from typing import Final

import click

from consensus.cli.common import fail, with_client
from consensus.errors import ConsensusError, ReadFailed
from consensus.group.switch.messages import program
from consensus.problems import Code, Problem, Severity
from consensus.remote.client import SyncClient
from consensus.report import GroupReport

POLL_S: Final = 0.1
QUIET_S: Final = 10.0
"""If the switch takes longer after the operator's command, the leader's reasons are printed."""

_STILL_OPEN: Final = "Commands wait while a switch is open. `raftyard status` says how to continue"
_NO_MAJORITY: Final = (
    "Start the members with the new program. If it does not start, start them with the former "
    "program, and run `raftyard switch --abort`"
)


@click.command()
@click.argument("label", required=False)
@click.argument("command", nargs=-1)
@click.option("--abort", is_flag=True, help="End an open switch, and keep the former program.")
@click.option(
    "--wait",
    "wait_s",
    type=click.FloatRange(min=0),
    default=600.0,
    show_default=True,
    help="Seconds to wait for the end of the switch, after COMMAND has ended.",
)
@with_client
def switch(
    client: SyncClient, label: str | None, command: tuple[str, ...], abort: bool, wait_s: float
) -> None:
    """Change the group's program to the program with LABEL.

    Commands wait, and the members save their state within --timeout. Then COMMAND restarts the
    members with the new program, as in `raftyard switch v2 -- ./deploy.sh`. Without COMMAND,
    restart the members yourself. Commands continue when a majority has the new program.
    """
    if abort == (label is not None):
        raise click.UsageError("Give either LABEL or --abort.")
    if label is None:
        click.echo(f"the group continues with {program(client.abort_switch())}")
        return
    if command and shutil.which(command[0]) is None:
        fail(f"{command[0]} is not an executable file, so the switch has not begun")
    try:
        index = client.begin_switch(label)
        click.echo(f"commands wait until a majority of the voters has {program(label)}")
        if command:
            _deploy(client, command)
            _print_result(_wait_for_end(client, label, index, wait_s))
    except KeyboardInterrupt:
        fail(f"interrupted. {_STILL_OPEN}")


def _deploy(client: SyncClient, command: Sequence[str]) -> None:
    """Run the operator's command. If it fails, abort the switch and exit."""
    try:
        code = subprocess.run(command, check=False).returncode
    except OSError as error:
        failure = f"{command[0]} cannot be started: {error.strerror}"
    else:
        if not code:
            return
        failure = f"{command[0]} has failed with the exit code {code}"
    try:
        label = client.abort_switch()
    except ReadFailed:
        fail(f"{failure}, and the group has no majority. {_NO_MAJORITY}")
    except ConsensusError as error:
        fail(f"{failure}, and the switch was not aborted: {error}")
    fail(f"{failure}. The group continues with {program(label)}: start each member with it")


def _wait_for_end(client: SyncClient, label: str, index: int, wait_s: float) -> GroupReport:
    """Return the first report in which the switch that began at ``index`` has finished, or exit."""
    began_s = time.monotonic()
    printed: set[str] = set()
    while True:
        report = None
        with contextlib.suppress(ReadFailed):  # the members are restarting
            report = client.report()
        if report is not None and report.switch_index >= index:
            if report.label == label and report.next_label is None:
                return report
            _check_progress(report, label)
        waited_s = time.monotonic() - began_s
        if waited_s >= min(QUIET_S, wait_s):
            for reason in _reasons_to_wait(report):
                if reason not in printed:
                    click.echo(reason, err=True)
                    printed.add(reason)
        if waited_s >= wait_s:
            fail(f"the switch has not ended after {wait_s:g} s. {_STILL_OPEN}")
        time.sleep(POLL_S)


def _reasons_to_wait(report: GroupReport | None) -> list[str]:
    if report is None or report.leader is None:
        return [f"the group has no leader yet. {_NO_MAJORITY}"]
    return [
        problem.text
        for problem in _leaders_problems(report)
        if problem.code is Code.SWITCH_OPEN or problem.severity is Severity.ERROR
    ]


def _leaders_problems(report: GroupReport) -> Sequence[Problem]:
    leader = report.details.get(report.leader or "")
    return leader.problems if leader else ()


def _check_progress(report: GroupReport, label: str) -> None:
    """Exit if the switch cannot finish without the operator."""
    if report.next_label != label:
        fail(f"the switch was aborted or replaced: the group has {program(report.label)}")
    leader = report.details.get(report.leader or "")
    for problem in leader.problems if leader and leader.label == label else ():
        if problem.code is Code.MIGRATION_FAILED:
            click.echo(problem.text, err=True)
            fail("commands wait. Switch to a corrected program with another label")


def _print_result(report: GroupReport) -> None:
    click.echo(f"the group runs {program(report.label)}")
    for problem in _leaders_problems(report):
        if problem.severity is Severity.ERROR:
            click.echo(f"{report.leader} reports an error: {problem.text}", err=True)
    for member in report.members:
        if member.reachable and member.details and member.details.label != report.label:
            click.echo(f"{member.name} has reported another label: check `raftyard status`")
