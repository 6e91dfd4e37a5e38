"""``raftyard``: serve a state machine and call it."""

from __future__ import annotations

import functools
from importlib.metadata import entry_points
from typing import Any, Final, cast

import click

from consensus import __version__
from consensus.cli import inspection, operations, scrub, status
from consensus.cli.bench.command import bench
from consensus.cli.calls import call, query
from consensus.cli.check import check
from consensus.cli.common import EXIT_UNKNOWN, fail
from consensus.cli.console import console, dev
from consensus.cli.consumers import consumer, list_consumers
from consensus.cli.credential import credential
from consensus.cli.diff import diff
from consensus.cli.members import member
from consensus.cli.output import protect_streams
from consensus.cli.serve import serve
from consensus.cli.switch import switch
from consensus.errors import ChangeRefused, ConsensusError, OutcomeUnknown

COMMANDS_GROUP: Final = "raftyard.commands"
"""The group of entry points by which other packages add a ``click.Command``."""


class _Commands(click.Group):
    """Finds the commands of other packages, and prints the errors of all commands in one line."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted({*self.commands, *entry_points(group=COMMANDS_GROUP).names})

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name in self.commands:
            return self.commands[cmd_name]
        for entry in entry_points(group=COMMANDS_GROUP, name=cmd_name):
            try:
                return cast(click.Command, entry.load())
            except Exception as error:
                reason = f"The command {cmd_name} cannot be loaded: {error}"
                return click.Command(
                    cmd_name,
                    {"ignore_unknown_options": True, "allow_extra_args": True},
                    functools.partial(fail, reason),
                    help=reason,
                )
        return None

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except OutcomeUnknown as error:
            fail(f"outcome unknown, it may have been applied: {error}", EXIT_UNKNOWN)
        except ChangeRefused as error:
            fail(str(error.__cause__ or error))  # the cause lacks the advice for Python programs
        except ConsensusError as error:
            fail(error)


@click.group(cls=_Commands, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(__version__)
def main() -> None:
    """Serve a replicated state machine and call it."""
    protect_streams()


operations.backup.add_command(inspection.extract)
operations.backup.add_command(scrub.scrub)
for command in (
    serve,
    dev,
    console,
    call,
    query,
    bench,
    check,
    switch,
    diff,
    member,
    consumer,
    list_consumers,
    credential,
    inspection.show_log,
    inspection.state,
    *operations.COMMANDS,
    *status.COMMANDS,
):
    main.add_command(command)


if __name__ == "__main__":
    main()
