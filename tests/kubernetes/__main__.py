"""The full Kubernetes check: ``python -m tests.kubernetes``. Logs are kept if it fails."""

from __future__ import annotations

import shutil
import tempfile
from pathlib import Path

import click
import pytest

from tests.kubernetes.checks import FULL, run_checks


@click.command(help=__doc__)
def main() -> None:
    directory = Path(tempfile.mkdtemp(prefix="kubernetes-check-"))
    click.echo(f"{FULL}; logs are in {directory}")
    try:
        run_checks(directory, FULL, click.echo)
    except pytest.skip.Exception as missing:
        raise click.ClickException(str(missing)) from None
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
