"""``endpoint``, ``alarm`` and ``defrag``: maintenance of servers."""

from __future__ import annotations

import asyncio
import sys
import time
from typing import TYPE_CHECKING, Any

import click

from kvstore.cli.kvctl.arguments import INT64
from kvstore.cli.kvctl.failures import EXIT_ERROR, BadArguments, Failure
from kvstore.cli.kvctl.settings import settings_of
from kvstore.errors import PERMISSION_DENIED, EtcdError
from kvstore.pb import etcdserverpb_pb2 as pb

if TYPE_CHECKING:
    from kvstore.cli.kvctl.printers import Health
    from kvstore.client import AsyncClient


@click.group(short_help="Servers", no_args_is_help=True)
@click.option(
    "--cluster/--no-cluster", envvar="ETCDCTL_CLUSTER", help="Query every member of the cluster."
)
@click.pass_context
def endpoint(ctx: click.Context, cluster: bool) -> None:
    """Query each server in --endpoints, or with --cluster every member.

    \b
    Examples:
      kvctl endpoint health --cluster
      kvctl endpoint status --cluster -w table
      kvctl endpoint hashkv --cluster                     must be equal on all members
    """
    ctx.meta[_CLUSTER] = cluster


_CLUSTER = "kvctl.endpoint.cluster"


def _cluster_option(command: Any) -> Any:
    def store(ctx: click.Context, param: click.Parameter, value: bool | None) -> None:
        if value is not None:
            ctx.meta[_CLUSTER] = value

    return click.option(
        "--cluster/--no-cluster",
        default=None,
        expose_value=False,
        callback=store,
        help="Query every member of the cluster.",
    )(command)


async def _endpoints(client: AsyncClient, ctx: click.Context) -> list[str]:
    """Return the addresses to query."""
    if not ctx.meta.get(_CLUSTER):
        return settings_of(ctx).endpoint_list
    members = await client.member_list()
    return list(dict.fromkeys(url for each in members for url in each.client_urls))


async def _explain(error: EtcdError) -> str:
    """Return the text of an error, or the right command for a port of the library."""
    from kvstore.cli.kvctl.library_port import library_advice
    from kvstore.client import EndpointsUnavailable

    if isinstance(error, EndpointsUnavailable):
        return await asyncio.to_thread(library_advice, error.failures) or str(error)
    return str(error)


def _query_each(
    ctx: click.Context, rpc: str, request: Any, what: str
) -> tuple[list[tuple[str, Any]], bool]:
    """Call each endpoint and print errors. Returns the answers, and whether all succeeded."""
    from kvstore.client import rpcs

    async def query(client: AsyncClient) -> tuple[list[tuple[str, Any]], bool]:
        answers, addresses = [], await _endpoints(client, ctx)
        for address in addresses:
            try:
                answer = await client.connection.call(getattr(rpcs, rpc), request, endpoint=address)
                answers.append((address, answer))
            except EtcdError as error:
                reason = await _explain(error)
                print(f"Failed to get the {what} of endpoint {address} ({reason})", file=sys.stderr)
        return answers, len(answers) == len(addresses)

    return settings_of(ctx).run(query)


@endpoint.command()
@click.argument("args", metavar="", nargs=-1)
@_cluster_option
@click.pass_context
def health(ctx: click.Context, args: tuple[str, ...]) -> None:
    """Check with a linearizable read that each server works; exit code 1 if one does not."""
    settings = settings_of(ctx)
    printer = settings.printer()

    async def check(client: AsyncClient) -> list[Health]:
        addresses = await _endpoints(client, ctx)
        return await asyncio.gather(*(_health(client, address) for address in addresses))

    found = settings.run(check)
    printer.endpoint_health(found)
    if not all(each.healthy for each in found):
        raise Failure("unhealthy cluster")


async def _health(client: AsyncClient, address: str) -> Health:
    from kvstore.cli.kvctl.printers import Health
    from kvstore.client import rpcs

    began = time.monotonic()
    problem = ""
    try:
        await client.connection.call(rpcs.RANGE, pb.RangeRequest(key=b"health"), endpoint=address)
        answer = await client.connection.call(rpcs.ALARM, pb.AlarmRequest(), endpoint=address)
        if answer.alarms:
            kinds = ", ".join(pb.AlarmType.Name(each.alarm) for each in answer.alarms)
            problem = f"Active Alarm(s): {kinds}"
    except EtcdError as error:
        # A refusal of the key needs a quorum, too.
        problem = "" if error.status == PERMISSION_DENIED else await _explain(error)
    return Health(address, not problem, time.monotonic() - began, problem)


@endpoint.command()
@click.argument("args", metavar="", nargs=-1)
@_cluster_option
@click.pass_context
def status(ctx: click.Context, args: tuple[str, ...]) -> int:
    """Show the state of each server.

    The columns match etcdctl 3.4 and 3.5: endpoint, ID, version, size, is leader, is learner, raft
    term, raft index, raft applied index, errors. Newer versions of etcdctl have another order.

    -w table adds the space in use and the quota after these columns. -w fields and -w json show
    them too.
    """
    printer = settings_of(ctx).printer()
    answers, good = _query_each(ctx, "STATUS", pb.StatusRequest(), "status")
    printer.endpoint_status(answers)
    return 0 if good else EXIT_ERROR


@endpoint.command()
@click.argument("args", metavar="", nargs=-1)
@_cluster_option
@click.option("--rev", type=INT64, default=0, help="Hash the history up to this revision [latest].")
@click.pass_context
def hashkv(ctx: click.Context, args: tuple[str, ...], rev: int) -> int:
    """Show the hash of each server's key history."""
    printer = settings_of(ctx).printer()
    answers, good = _query_each(ctx, "HASH_KV", pb.HashKVRequest(revision=rev), "hash")
    printer.endpoint_hashkv(answers)
    return 0 if good else EXIT_ERROR


@click.group(short_help="Alarms", no_args_is_help=True)
def alarm() -> None:
    """List and disarm the alarms that members have raised."""


@alarm.command("list")
@click.argument("args", metavar="", nargs=-1)
@click.pass_context
def alarm_list(ctx: click.Context, args: tuple[str, ...]) -> None:
    """List all alarms."""
    if args:
        raise BadArguments("alarm list command accepts no arguments")
    settings = settings_of(ctx)
    settings.printer().alarm(settings.call("ALARM", pb.AlarmRequest()))


@alarm.command("disarm")
@click.argument("args", metavar="", nargs=-1)
@click.pass_context
def alarm_disarm(ctx: click.Context, args: tuple[str, ...]) -> None:
    """Disarm all alarms. Remove their cause first: see kvctl compaction and defrag."""
    from kvstore.client import rpcs

    if args:
        raise BadArguments("alarm disarm command accepts no arguments")
    settings = settings_of(ctx)
    printer = settings.printer()

    async def disarm(client: AsyncClient) -> pb.AlarmResponse:
        answer = pb.AlarmResponse()
        for each in (await client.connection.call(rpcs.ALARM, pb.AlarmRequest())).alarms:
            request = pb.AlarmRequest(
                action=pb.AlarmRequest.DEACTIVATE, memberID=each.memberID, alarm=each.alarm
            )
            gone = await client.connection.call(rpcs.ALARM, request)
            answer.alarms.extend(gone.alarms)
        return answer

    printer.alarm(settings.run(disarm))


@click.command(short_help="Return free space")
@click.argument("args", metavar="", nargs=-1)
@_cluster_option
@click.pass_context
def defrag(ctx: click.Context, args: tuple[str, ...]) -> int:
    """Return free space to the file system, server by server.

    \b
    Example:
      kvctl defrag --cluster
    """

    async def each(client: AsyncClient) -> bool:
        good = True
        for address in await _endpoints(client, ctx):
            try:
                await client.defragment(address)
            except EtcdError as error:
                print(f"Failed to defragment etcd member[{address}] ({error})", file=sys.stderr)
                good = False
            else:
                click.echo(f"Finished defragmenting etcd member[{address}]")
        return good

    return 0 if settings_of(ctx).run(each) else EXIT_ERROR
