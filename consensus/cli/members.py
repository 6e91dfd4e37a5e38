"""``raftyard member``: change the members of a served group."""

from __future__ import annotations

import json
from typing import Any
from urllib.parse import urlsplit

import click
import rich.box
import rich.console
import rich.table

from consensus.cli.common import client_options, fail, run_with_client
from consensus.cli.flags import parse_member
from consensus.client import Client
from consensus.errors import ConfigError, OutcomeUnknown, ReadFailed
from consensus.types import AddMember, MemberChange, PromoteMember, RemoveMember, UpdateMember


@click.group()
def member() -> None:
    """Change the members of a served group (native engine)."""


@member.command("list")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@client_options
def list_members(as_json: bool, endpoints: str, timeout_s: float) -> None:
    """List the members of the group."""
    members = run_with_client(endpoints, lambda client: _members(client, timeout_s))
    if as_json:
        click.echo(json.dumps(members, indent=1))
        return
    table = rich.table.Table("name", "peer address", "role", box=rich.box.SIMPLE)
    for each in members:
        table.add_row(each["id"], each["address"], "learner" if each["learner"] else "voter")
    rich.console.Console(markup=False, emoji=False).print(table)


@member.command("add")
@click.argument("named_peer", metavar="NAME=URL")
@click.option("--learner", is_flag=True, help="Add it without a vote, until it is promoted.")
@client_options
def add_member(named_peer: str, learner: bool, endpoints: str, timeout_s: float) -> None:
    """Add a member and print the command that starts it. URL is its peer URL."""
    name, url = _parse_member(named_peer)
    change = AddMember(name, urlsplit(url).netloc, learner)

    async def add(client: Client) -> list[dict[str, Any]]:
        try:
            await client.change_membership([change], timeout_s)
        except OutcomeUnknown:
            # The second voter of a group is a member before it has started, but unconfirmed.
            members = await _members(client, timeout_s)
            if all((each["id"], each["address"]) != (name, change.address) for each in members):
                raise
            return members
        return await _members(client, timeout_s)

    scheme, members = urlsplit(url).scheme, run_with_client(endpoints, add)
    cluster = ",".join(f"{each['id']}={scheme}://{each['address']}" for each in members)
    click.echo(
        f"{name} is a member now. Start it with an empty directory:\n"
        f"  raftyard serve MODULE:MACHINE --name {name} --listen-peer-urls {url} \\\n"
        f"    --initial-cluster {cluster} --initial-cluster-state existing"
    )


@member.command("promote")
@click.argument("name")
@client_options
def promote_member(name: str, endpoints: str, timeout_s: float) -> None:
    """Give a learner a vote. It must have caught up with the leader."""
    _change(endpoints, PromoteMember(name), timeout_s, f"{name} is a voter now")


@member.command("update")
@click.argument("named_peer", metavar="NAME=URL")
@client_options
def update_member(named_peer: str, endpoints: str, timeout_s: float) -> None:
    """Change the peer URL of a member."""
    name, url = _parse_member(named_peer)
    change = UpdateMember(name, urlsplit(url).netloc)
    _change(endpoints, change, timeout_s, f"the peer URL of {name} is {url} now")


@member.command("remove")
@click.argument("name")
@client_options
def remove_member(name: str, endpoints: str, timeout_s: float) -> None:
    """Remove a member. Its name and its data cannot be used again."""
    _change(endpoints, RemoveMember(name), timeout_s, f"{name} was removed")


@member.command("rebuild")
@click.argument("name")
@client_options
def rebuild_member(name: str, endpoints: str, timeout_s: float) -> None:
    """Replace the state of a member with the leader's. It must be among the endpoints."""
    run_with_client(endpoints, lambda client: client.rebuild(name, timeout_s))
    click.echo(f"{name} was rebuilt")


def _parse_member(text: str) -> tuple[str, str]:
    try:
        return parse_member(text, "NAME=URL")
    except ConfigError as error:
        fail(error)


def _change(endpoints: str, change: MemberChange, timeout_s: float, done: str) -> None:
    run_with_client(endpoints, lambda client: client.change_membership([change], timeout_s))
    click.echo(done)


async def _members(client: Client, timeout_s: float) -> list[dict[str, Any]]:
    """Return the members as reported by the endpoint with the highest commit index."""
    found = await client.status(timeout_s)
    reports = [status for status in found.values() if "members" in status]
    if not reports:
        reasons = "; ".join(f"{url}: {status['error']}" for url, status in found.items())
        raise ReadFailed(f"no member answers: {reasons}")
    newest = max(reports, key=lambda status: int(status["commit_index"]))
    return list(newest["members"])
