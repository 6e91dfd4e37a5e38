"""The ``chaos`` command."""

from __future__ import annotations

import click

from chaos.calibrate.cli import calibrate_command
from chaos.matrix.cli import matrix
from chaos.mutants.checkout import has_checkout
from chaos.mutants.cli import mutants
from chaos.nemesis.cli import plan
from chaos.report.cli import report
from chaos.runner.cli import check, run
from chaos.shrink.cli import shrink
from chaos.sim.cli import sim
from chaos.sim.modelcheck.cli import explore
from chaos.toxid.cli import toxid
from consensus import __version__


@click.group(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.version_option(__version__)
def main() -> None:
    """Inject faults into clusters and check whether they keep their guarantees.

    Exit status: 0 no violation, 1 violation, 2 inconclusive (too little load, too few faults,
    an untested method, an undecided check, or an error in the workload, the model or the run).
    """


mutants.hidden = not has_checkout()
for command in (
    *(run, check, plan, shrink, sim, explore, mutants),
    *(report, calibrate_command, matrix, toxid),
):
    main.add_command(command)


if __name__ == "__main__":
    main()
