"""The ``chaos`` command."""

from __future__ import annotations

from typing import Final

import click

from consensus import __version__
from consensus.runtime.commands import LazyCommands
from consensus.runtime.system import UnsupportedSystem, require_linux

COMMANDS: Final = {
    "calibrate": "chaos.calibrate.cli:calibrate_command",
    "check": "chaos.runner.cli:check",
    "explore": "chaos.sim.modelcheck.cli:explore",
    "matrix": "chaos.matrix.cli:matrix",
    "mutants": "chaos.mutants.cli:mutants",
    "plan": "chaos.nemesis.cli:plan",
    "report": "chaos.report.cli:report",
    "run": "chaos.runner.cli:run",
    "shrink": "chaos.shrink.cli:shrink",
    "sim": "chaos.sim.cli:sim",
    "toxid": "chaos.toxid.cli:toxid",
}


class _LinuxGroup(click.Group):
    """Checks the system before it imports a command."""

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        try:
            require_linux("chaos")
        except UnsupportedSystem as error:
            click.echo(error, err=True)
            ctx.exit(2)
        return super().get_command(ctx, cmd_name)


@click.group(
    cls=_LinuxGroup,
    commands=LazyCommands(COMMANDS),
    context_settings={"help_option_names": ["-h", "--help"], "show_default": True},
)
@click.version_option(__version__)
def main() -> None:
    """Inject faults into clusters and check whether they keep their guarantees.

    Exit status: 0 no violation, 1 violation, 2 inconclusive (too little load, too few faults,
    an untested method, an undecided check, or an error in the workload, the model or the run).
    """


if __name__ == "__main__":
    main()
