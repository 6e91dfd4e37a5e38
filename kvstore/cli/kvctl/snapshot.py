"""``snapshot``: save, inspect and restore backups."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from kvstore.cli.kvctl.arguments import INT64
from kvstore.cli.kvctl.failures import EXIT_INTERRUPTED, BadArguments, Failure
from kvstore.cli.kvctl.options import Duration
from kvstore.cli.kvctl.settings import settings_of
from kvstore.errors import EtcdError

_HELP = """Save, inspect and restore backups.

\b
Examples:
  kvctl snapshot save backup.db
  kvctl snapshot status backup.db -w table
  kvctl snapshot restore backup.db --name infra0 --data-dir infra0.etcd
"""


def _without_effect[F: Callable[..., Any]](name: str, reason: str, **how: Any) -> Callable[[F], F]:
    """Return an option of etcdutl that kvstore does not need."""
    return click.option(name, expose_value=False, help=f"Accepted without effect: {reason}.", **how)


@click.group(help=_HELP, short_help="Backups", no_args_is_help=True)
def snapshot() -> None:
    """Manage backups."""


@snapshot.command()
@click.argument("args", metavar="FILE", nargs=-1)
@click.pass_context
def save(ctx: click.Context, args: tuple[str, ...]) -> None:
    """Save the state of one server to FILE and verify its hash.

    Both kvctl and etcdutl can restore the file.

    \b
    Example:
      kvctl snapshot save backup.db --endpoints 10.0.1.10:2379
    """
    from kvstore.client import SnapshotDamaged

    if len(args) != 1:
        raise BadArguments("snapshot save expects one argument")
    settings = settings_of(ctx)
    if len(settings.endpoint_list) > 1:
        listed = " ".join(settings.endpoint_list)
        raise Failure(
            f"snapshot must be requested to one selected node, not multiple [{listed}]; add "
            f"--endpoints {settings.endpoint_list[0]}",
            EXIT_INTERRUPTED,
        )
    try:
        settings.run(lambda client: client.snapshot(args[0]))
    except (EtcdError, SnapshotDamaged) as error:
        raise Failure(str(error), EXIT_INTERRUPTED) from None
    except OSError as error:
        raise Failure(
            f"could not open {error.filename} ({error.strerror})", EXIT_INTERRUPTED
        ) from None
    click.echo(f"Snapshot saved at {args[0]}")


@snapshot.command()
@click.argument("args", metavar="FILE", nargs=-1)
@_without_effect("--timeout", "FILE is not locked", type=Duration())
@click.pass_context
def status(ctx: click.Context, args: tuple[str, ...]) -> None:
    """Verify a backup and show its hash, revision, number of keys, and size.

    \b
    Example:
      kvctl snapshot status backup.db -w table
    """
    if len(args) != 1:
        raise BadArguments("snapshot status requires exactly one argument")
    from kvstore.cli.kvctl.backup import status_of

    printer = settings_of(ctx).printer()
    printer.snapshot_status(status_of(Path(args[0])))


@snapshot.command()
@click.argument("args", metavar="FILE", nargs=-1)
@click.option("--name", default="default", help="This member's name [default].")
@click.option("--data-dir", default="", help="A new or empty directory [NAME.etcd].")
@click.option("--initial-cluster", default="", help="All members: NAME=PEER_URL,...")
@click.option("--initial-cluster-token", default="etcd-cluster", help="The new cluster's token.")
@click.option(
    "--initial-advertise-peer-urls",
    default="http://localhost:2380",
    help="This member's peer URL [http://localhost:2380].",
)
@click.option("--engine", default="", help="The member's engine [native].")
@click.option(
    "--bump-revision",
    type=click.IntRange(min=0),
    default=0,
    help="Number added to the newest revision; requires --mark-compacted.",
)
@click.option(
    "--mark-compacted",
    is_flag=True,
    help="Compact all history up to the raised revision; requires --bump-revision.",
)
@click.option(
    "--skip-hash-check",
    is_flag=True,
    help="Accept a FILE without a valid hash, or a copy of a member's database.",
)
@_without_effect("--wal-dir", "the log is in --data-dir")
@_without_effect("--initial-memory-map-size", "the size is automatic", type=INT64)
@_without_effect("--timeout", "FILE is not locked", type=Duration())
def restore(
    args: tuple[str, ...],
    bump_revision: int,
    mark_compacted: bool,
    skip_hash_check: bool,
    **options: str,
) -> None:
    """Create the data directory of one member of a new cluster from a backup.

    FILE is a snapshot of kvstore or etcd, or the data directory of a stopped etcd.

    Run this for each member with the same FILE, --initial-cluster and --initial-cluster-token, then
    start each member with the same flags. Use a new token if the old cluster still exists.

    With --bump-revision 1000000000 --mark-compacted, given for each member, clients that watch or
    cache (Kubernetes) notice the restore and read all keys again.

    \b
    Example:
      kvctl snapshot restore backup.db --name infra0 --data-dir infra0.etcd \\
        --initial-cluster infra0=http://10.0.1.10:2380,infra1=http://10.0.1.11:2380 \\
        --initial-cluster-token restored-1 \\
        --initial-advertise-peer-urls http://10.0.1.10:2380
    """
    if len(args) != 1:
        raise BadArguments("snapshot restore requires exactly one argument")
    if bool(bump_revision) != mark_compacted:
        raise BadArguments("--bump-revision N (more than 0) and --mark-compacted need each other")
    from kvstore.cli.kvctl.backup import restore as restore_member

    flags = [f"--{name.replace('_', '-')}={text}" for name, text in options.items() if text]
    config = restore_member(
        Path(args[0]), flags, skip_hash_check=skip_hash_check, bump_revision=bump_revision
    )
    members = ", ".join(sorted(config.initial_cluster))
    click.echo(f"Restored {args[0]} to {config.data_dir}: member {config.name} of {members}")
