"""``chaos report``: write the pages of finished runs."""

from __future__ import annotations

import sys
from pathlib import Path

import click

from chaos.history.format import HistoryError
from chaos.report.page import write_report
from chaos.workloads.base import WorkloadFailed

HISTORY_NAME = "history.jsonl"


@click.command()
@click.argument("run_dir", type=click.Path(path_type=Path))
def report(run_dir: Path) -> None:
    """Recheck every history in RUN_DIR, and write an HTML report next to it.

    RUN_DIR is the directory from `chaos run --out`, or a history file. Each report is a
    self-contained file that works offline.
    """
    paths = [run_dir] if run_dir.is_file() else sorted(run_dir.rglob(HISTORY_NAME))
    try:
        if not paths:
            raise HistoryError(
                f"no {HISTORY_NAME} in {run_dir}; give the directory that `chaos run` wrote to"
            )
        for path in paths:
            click.echo(str(write_report(path)))
    except (HistoryError, WorkloadFailed, OSError) as error:
        click.echo(f"chaos: {error}", err=True)
        sys.exit(2)
