"""``raftyard``: serve a state machine and call it."""

from __future__ import annotations

import functools
from importlib.metadata import entry_points
from typing import Any, Final, cast

import click

from consensus import __version__
from consensus.cli.common import EXIT_UNKNOWN, fail
from consensus.cli.output import protect_streams
from consensus.errors import ChangeRefused, ConsensusError, OutcomeUnknown
from consensus.runtime.commands import LazyCommands
from consensus.runtime.extras import MissingExtra, needs_extra

COMMANDS: Final = {
    "activate": "consensus.cli.operations:activate",
    "backup": "consensus.cli.backup:backup",
    "bench": "consensus.cli.bench.command:bench",
    "call": "consensus.cli.calls:call",
    "check": "consensus.cli.deploy.check:check",
    "console": "consensus.cli.console:console",
    "consumer": "consensus.cli.consumers:consumer",
    "consumers": "consensus.cli.consumers:list_consumers",
    "correct-time": "consensus.cli.operations:correct_time",
    "credential": "consensus.cli.credential:credential",
    "dev": "consensus.cli.console:dev",
    "diff": "consensus.cli.diff:diff",
    "health": "consensus.cli.status:health",
    "label": "consensus.cli.deploy.check:show_label",
    "log": "consensus.cli.inspection:show_log",
    "member": "consensus.cli.members:member",
    "query": "consensus.cli.calls:query",
    "serve": "consensus.cli.serve:serve",
    "skip": "consensus.cli.operations:skip",
    "snapshot": "consensus.cli.operations:snapshot",
    "state": "consensus.cli.inspection:state",
    "status": "consensus.cli.status:status",
    "switch": "consensus.cli.deploy.switch:switch",
    "timers": "consensus.cli.status:timers",
    "transfer-leadership": "consensus.cli.operations:transfer_leadership",
}

COMMANDS_GROUP: Final = "raftyard.commands"
"""The group of entry points by which other packages add a ``click.Command``."""


class _Commands(click.Group):
    """Finds the commands of other packages, and prints the errors of all commands in one line."""

    def main(self, *args: Any, **options: Any) -> Any:
        # On Windows, click would expand "$", "%" and "*" in values and SQL, even inside quotes.
        options["windows_expand_args"] = False
        return super().main(*args, **options)

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted({*self.commands, *entry_points(group=COMMANDS_GROUP).names})

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name in self.commands:
            try:
                with needs_extra("cli"):
                    return self.commands[cmd_name]
            except MissingExtra as error:
                fail(error)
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


@click.group(
    cls=_Commands,
    commands=LazyCommands(COMMANDS),
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.version_option(__version__)
def main() -> None:
    """Serve a replicated state machine and call it."""
    protect_streams()


if __name__ == "__main__":
    main()
