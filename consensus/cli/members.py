"""``raftyard member``: change the members of a served group."""

from __future__ import annotations

import json
from shlex import quote
from urllib.parse import urlsplit

import attrs
import click

from consensus.cli.common import timeout_s, with_client
from consensus.cli.flags import parse_member
from consensus.cli.output import print_table
from consensus.cli.status import member_state
from consensus.client.client import SyncClient
from consensus.client.wire import encode_result
from consensus.runtime.commands import LazyCommands

_name = click.argument("name")
_named_peer = click.argument("named_peer", metavar="NAME=URL")


@click.group(commands=LazyCommands({"create": "consensus.cli.create:create"}))
def member() -> None:
    """Manage the members of a group (native engine)."""


@member.command("list")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@with_client
def list_members(client: SyncClient, as_json: bool) -> None:
    """List the members of the group."""
    members = client.list_members()
    if as_json:
        fields = [attrs.asdict(each) | {"context": encode_result(each.context)} for each in members]
        click.echo(json.dumps(fields, indent=1))
    else:
        states = {each.name: member_state(each) for each in client.report(timeout_s()).members}
        rows = [
            (each.id, each.address, "learner" if each.learner else "voter", states.get(each.id, ""))
            for each in members
        ]
        print_table(("name", "peer address", "role", "state"), rows)


@member.command()
@_named_peer
@click.option(
    "--learner", is_flag=True, help="Keep it a learner, which does not vote, until you promote it."
)
@with_client
def add(client: SyncClient, named_peer: str, learner: bool) -> None:
    """Add a member and print the command that starts it. URL is its peer URL.

    The member votes only after it has started and caught up. Wait until it is healthy before you
    stop or remove another member.
    """
    name, url = parse_member(named_peer, "NAME=URL")
    _print_start(name, url, client.add_member(name, urlsplit(url).netloc, learner=learner))


@member.command()
@click.argument("old")
@_named_peer
@with_client
def replace(client: SyncClient, old: str, named_peer: str) -> None:
    """Remove the member OLD, and add a new member in its place.

    OLD does not have to be running, and the new member can reuse its URL.
    """
    name, url = parse_member(named_peer, "NAME=URL")
    _print_start(name, url, client.replace_member(old, name, urlsplit(url).netloc))


def _print_start(name: str, url: str, members: dict[str, str]) -> None:
    scheme = urlsplit(url).scheme
    cluster = ",".join(f"{each}={scheme}://{address}" for each, address in members.items())
    click.echo(
        f"{name} is a learner now. Start it with an empty directory, and with the group's secret "
        "or certificates:\n"
        f"  raftyard serve MODULE:MACHINE --name {quote(name)} --listen-peer-urls {quote(url)} \\\n"
        f"    --initial-cluster {quote(cluster)} --initial-cluster-state existing \\\n"
        "    --data-dir DIRECTORY"
    )


@member.command()
@_name
@with_client
def promote(client: SyncClient, name: str) -> None:
    """Wait until a learner has caught up with the leader, and make it a voter."""
    client.promote_member(name)
    click.echo(f"{name} is a voter now")


@member.command()
@_named_peer
@with_client
def update(client: SyncClient, named_peer: str) -> None:
    """Change the peer URL of a member."""
    name, url = parse_member(named_peer, "NAME=URL")
    client.update_member(name, urlsplit(url).netloc)
    click.echo(f"the peer URL of {name} is {url} now")


@member.command()
@_name
@with_client
def remove(client: SyncClient, name: str) -> None:
    """Remove a member. Its name and its data cannot be used again."""
    client.remove_member(name)
    click.echo(f"{name} was removed")


@member.command()
@_name
@with_client
def rebuild(client: SyncClient, name: str) -> None:
    """Replace a member's state with a copy of the leader's.

    --endpoints must include the member that you want to rebuild.
    """
    client.rebuild(name)
    click.echo(f"{name} was rebuilt")


@member.command()
@_name
@with_client
def choose(client: SyncClient, name: str) -> None:
    """Continue with a member's state, after the states have diverged.

    Each member whose state differs from it keeps a copy, and is then rebuilt. --endpoints must
    include the member that you choose.
    """
    client.choose_state(name)
    click.echo(f"the group continues with the state of {name}")
