"""``raftyard switch`` deploys a program, and changes the group's label at one log index."""

from __future__ import annotations

import signal
from typing import Any, Final

import click

from consensus.cli.common import client_options, client_settings, fail
from consensus.cli.deploy.check import check_options, load_label
from consensus.cli.deploy.checker import Check
from consensus.cli.deploy.decision import STILL_OPEN, Goal
from consensus.cli.deploy.deployment import Deployment, begin, warn_about
from consensus.cli.deploy.manual_switch import (
    DeployCommand,
    DeploymentFailed,
    Exit,
    ManualSwitch,
    leaders_report,
)
from consensus.client.client import SyncClient
from consensus.deployment.switch.messages import program

BACKUP_TIMEOUT_S: Final = 30.0
"""The check waits at least so long for a member that can send its state."""


@click.command()
@click.argument("words", metavar="[LABEL] [-- COMMAND...]", nargs=-1)
@click.option(
    "--machine",
    "machines",
    metavar="[NAME=]MODULE:MACHINE",
    multiple=True,
    help="State machine to check and deploy. Repeat the option for each state machine of a "
    "Replica.",
)
@click.option("--allow-down", is_flag=True, help="Deploy even if the group does not answer.")
@click.option(
    "--force", is_flag=True, help="Deploy even if the compatibility check finds a possible problem."
)
@click.option(
    "--abort", is_flag=True, help="Cancel an unfinished switch, and keep the previous release."
)
@click.option(
    "--wait",
    "wait_s",
    type=click.FloatRange(min=0),
    default=600.0,
    show_default=True,
    help="Seconds to wait for the switch to finish after COMMAND has exited.",
)
@check_options
@client_options
def switch(words: tuple[str, ...], machines: tuple[str, ...], abort: bool, **options: Any) -> None:
    """Deploy a release with a manual switch (cutover).

    \b
    Example:
      raftyard switch --machine shop:Shop -- ./deploy.sh

    Run this command from the release that you want to deploy, even for a rollback. It runs the
    compatibility check first. If the release has a new label (build ID), it then begins a switch:
    commands wait, and the members save their state. Finally it runs COMMAND, which must restart the
    members with the release. If you omit COMMAND, restart them yourself.

    If you give a LABEL instead of --machine, the switch begins without a check, and the members
    must save their state within --timeout. With --machine, they are allowed at least two minutes.

    \b
    Exit codes with --machine:
    0  the group is serving with this release, or no COMMAND was given
    1  nothing was deployed
    3  commands may be waiting
    4  the switch was aborted; deploy the previous release
    5  the group is serving with this release, but COMMAND failed or was stopped
    """
    if abort == bool(words or machines):
        raise click.UsageError("Give either --machine, LABEL or --abort.")
    if not machines and (options["allow_down"] or options["force"] or options["skip_calls"]):
        raise click.UsageError("--allow-down, --force and --skip-call need --machine.")
    command = DeployCommand(words if machines else words[1:])
    if obstacle := command.obstacle():
        fail(f"{obstacle}, so the switch has not begun")
    settings = client_settings(options)
    with SyncClient(options["endpoints"], **settings) as client:
        # A cancelled pipeline sends SIGTERM. COMMAND must not go on restarting members unwatched.
        former_handler = signal.signal(signal.SIGTERM, signal.default_int_handler)
        try:
            if abort:
                click.echo(f"the group continues with {program(client.abort_switch())}")
                click.echo("deploy that program: commands wait until a majority of voters has it")
            elif machines:
                check = Check(
                    machines,
                    options["endpoints"],
                    options["skip_calls"],
                    settings | {"operation_timeout_s": max(options["timeout"], BACKUP_TIMEOUT_S)},
                    options["check_timeout"],
                )
                _deploy(client, check, command, options)
            else:
                _switch_to(client, words[0], command, options["wait_s"])
        except DeploymentFailed as error:
            # Scripts that pass LABEL expect 1 for each switch that has not finished.
            has_own_code = machines or error.code is Exit.INCOMPLETE
            fail(str(error), error.code if has_own_code else Exit.REFUSED)
        except KeyboardInterrupt:
            fail(f"interrupted. {STILL_OPEN}", Exit.WAITING if machines else Exit.REFUSED)
        finally:
            signal.signal(signal.SIGTERM, former_handler)
            command.stop()


def _deploy(
    client: SyncClient, check: Check, command: DeployCommand, options: dict[str, Any]
) -> None:
    Deployment(
        client=client,
        label=load_label(check.machines),
        check=check,
        command=command,
        timeout_s=options["timeout"],
        wait_s=options["wait_s"],
        allows_down=options["allow_down"],
        is_forced=options["force"],
    ).run()


def _switch_to(client: SyncClient, label: str, command: DeployCommand, wait_s: float) -> None:
    goal = Goal(label, wait_s, aborts_late=False, before=leaders_report(client))
    warn_about(goal.before)
    index = begin(client, label)
    if command.words:
        ManualSwitch(client, command, goal).run(index)
