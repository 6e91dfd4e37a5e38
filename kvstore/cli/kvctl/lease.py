"""``lease``: grant, renew, list and revoke leases."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from typing import TYPE_CHECKING

import click

from kvstore.cli.kvctl.failures import EXIT_BAD_CONNECTION, BadArguments, Failure
from kvstore.cli.kvctl.kv import lease_id_of
from kvstore.cli.kvctl.settings import settings_of
from kvstore.errors import LEASE_NOT_FOUND, EtcdError
from kvstore.pb import etcdserverpb_pb2 as pb

if TYPE_CHECKING:
    from kvstore.cli.kvctl.printers import Printer
    from kvstore.client import AsyncClient


@click.group(short_help="Leases", no_args_is_help=True)
def lease() -> None:
    """Manage leases. The keys of a lease are deleted when it expires.

    \b
    Example:
      kvctl lease grant 60                                prints the lease's ID
      kvctl put /services/web/1 10.0.1.10:80 --lease ID
      kvctl lease keep-alive ID                           until interrupted
      kvctl lease revoke ID                               deletes its keys
    """


@contextlib.contextmanager
def _as_bad_connection() -> Iterator[None]:
    """Give errors of a member the exit code that these commands of etcdctl have."""
    from kvstore.client.errors import EndpointsUnavailable

    try:
        yield
    except EndpointsUnavailable:  # etcdctl waits forever, and kvctl has advice
        raise
    except EtcdError as error:
        raise Failure(str(error), EXIT_BAD_CONNECTION) from None


def _one_id(args: tuple[str, ...], command: str) -> int:
    if len(args) != 1:
        raise BadArguments(f"lease {command} command needs lease ID as argument")
    return lease_id_of(args[0], "bad lease ID arg")


@lease.command()
@click.argument("args", metavar="TTL", nargs=-1)
@click.pass_context
def grant(ctx: click.Context, args: tuple[str, ...]) -> None:
    """Grant a lease of TTL seconds.

    \b
    Example:
      kvctl lease grant 60
    """
    if len(args) != 1:
        raise BadArguments("lease grant command needs TTL argument")
    try:
        request = pb.LeaseGrantRequest(TTL=int(args[0]))
    except ValueError:
        raise BadArguments(
            f'bad TTL (strconv.ParseInt: parsing "{args[0]}": invalid syntax)'
        ) from None
    settings = settings_of(ctx)
    settings.printer().grant(settings.call("LEASE_GRANT", request))


@lease.command()
@click.argument("args", metavar="ID", nargs=-1)
@click.pass_context
def revoke(ctx: click.Context, args: tuple[str, ...]) -> None:
    """Revoke a lease and delete its keys."""
    lease_id = _one_id(args, "revoke")
    request = pb.LeaseRevokeRequest(ID=lease_id)
    settings = settings_of(ctx)
    printer = settings.printer()
    try:
        answer = settings.call("LEASE_REVOKE", request)
    except EtcdError as error:
        raise Failure(f"failed to revoke lease ({error})") from None
    printer.revoke(lease_id, answer)


@lease.command()
@click.argument("args", metavar="ID", nargs=-1)
@click.option("--keys", is_flag=True, help="Also list the attached keys.")
@click.pass_context
def timetolive(ctx: click.Context, args: tuple[str, ...], keys: bool) -> None:
    """Show the remaining time of a lease."""
    request = pb.LeaseTimeToLiveRequest(ID=_one_id(args, "timetolive"), keys=keys)
    settings = settings_of(ctx)
    printer = settings.printer()
    with _as_bad_connection():
        answer = settings.call("LEASE_TIME_TO_LIVE", request)
    printer.time_to_live(answer, keys)


@lease.command("list")
@click.argument("args", metavar="", nargs=-1)
@click.pass_context
def list_leases(ctx: click.Context, args: tuple[str, ...]) -> None:
    """List the IDs of all leases."""
    settings = settings_of(ctx)
    printer = settings.printer()
    request = pb.LeaseLeasesRequest()
    with _as_bad_connection():
        printer.leases(settings.call("LEASE_LEASES", request))


@lease.command("keep-alive")
@click.argument("args", metavar="ID", nargs=-1)
@click.option("--once", is_flag=True, help="Renew once and exit.")
@click.pass_context
def keep_alive(ctx: click.Context, args: tuple[str, ...], once: bool) -> None:
    """Renew a lease until it expires or the command is interrupted.

    \b
    Example:
      kvctl lease keep-alive 694d77aa9e38260f
    """
    lease_id = _one_id(args, "keep-alive")
    settings = settings_of(ctx)
    printer = settings.printer()
    with _as_bad_connection():
        settings.run(lambda client: _renew(client, printer, lease_id, once))


async def _renew(client: AsyncClient, printer: Printer, lease_id: int, once: bool) -> None:
    from kvstore.client import rpcs
    from kvstore.client.lease import RENEWALS_PER_TTL

    request = pb.LeaseKeepAliveRequest(ID=lease_id)
    while True:
        answer = await client.connection.call(rpcs.LEASE_KEEP_ALIVE, request)
        if once and answer.TTL <= 0:
            raise Failure(LEASE_NOT_FOUND.message, EXIT_BAD_CONNECTION)
        if answer.TTL <= 0:
            click.echo(f"lease {lease_id:016x} expired or revoked.")
            return
        printer.keep_alive(answer)
        if once:
            return
        await asyncio.sleep(answer.TTL / RENEWALS_PER_TTL)
