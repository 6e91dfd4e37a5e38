"""Runs the control plane until Ctrl-C, and then removes its data."""

from __future__ import annotations

import contextlib
import signal
import tempfile
from pathlib import Path

import click

from examples.kubernetes.control_plane import ControlPlane, ControlPlaneError


@click.command()
@click.option(
    "--bin-dir",
    type=click.Path(exists=True, file_okay=False, resolve_path=True, path_type=Path),
    help="The directory of the Kubernetes programs, if they are not on PATH.",
)
def main(bin_dir: Path | None) -> None:
    """Start three kvstore members, kube-apiserver, the scheduler and the controller manager."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    try:
        with (
            contextlib.suppress(KeyboardInterrupt),
            tempfile.TemporaryDirectory(prefix="kvstore-kubernetes-") as directory,
            ControlPlane(Path(directory), bin_dir) as plane,
        ):
            click.echo(f"Starting; certificates and logs are in {directory}")
            plane.start()
            click.echo("The control plane is ready; Ctrl-C stops it. In another terminal:\n")
            for name, value in plane.environment().items():
                click.echo(f"  export {name}={value}")
            click.echo(f"  {plane.programs['kubectl']} create deployment web --image=nginx")
            click.echo("  kvctl get /registry/pods/ --prefix --keys-only")
            plane.wait_for(lambda: False, "Ctrl-C", timeout_s=float("inf"))
    except ControlPlaneError as error:
        raise click.ClickException(str(error)) from None


if __name__ == "__main__":
    main()
