"""``mkdir``, ``setdir``, ``updatedir`` and ``rmdir`` of etcdctl v2.

kvstore removes the keys of an expired directory. etcd's v3 store removes only its marker.
"""

from __future__ import annotations

import click

from kvstore.cli.kvctl.kv import Bytes
from kvstore.cli.kvctl.v2.commands import key_of, show_removed, ttl_option, with_tree


@click.command(short_help="Create a directory")
@click.argument("args", metavar="KEY", nargs=-1, type=Bytes())
@ttl_option
@click.pass_context
def mkdir(ctx: click.Context, args: tuple[bytes, ...], ttl: int) -> None:
    """Create the directory KEY, which must not exist.

    \b
    Example:
      kvctl mkdir /config
    """
    key = key_of(args)
    with_tree(ctx, lambda tree: tree.create(key, None, ttl))


@click.command(short_help="Create a directory, or set its TTL")
@click.argument("args", metavar="KEY", nargs=-1, type=Bytes())
@ttl_option
@click.pass_context
def setdir(ctx: click.Context, args: tuple[bytes, ...], ttl: int) -> None:
    """Create the directory KEY, or change its TTL.

    --ttl is rejected for a directory that has keys and no TTL, because the keys would expire with
    the directory. Use updatedir if you want that.
    """
    key = key_of(args)
    with_tree(ctx, lambda tree: tree.set(key, None, ttl))


@click.command(short_help="Set a directory's TTL")
@click.argument("args", metavar="KEY", nargs=-1, type=Bytes())
@ttl_option
@click.pass_context
def updatedir(ctx: click.Context, args: tuple[bytes, ...], ttl: int) -> None:
    """Change the TTL of the existing directory KEY."""
    key = key_of(args)
    with_tree(ctx, lambda tree: tree.update_directory(key, ttl))


@click.command(short_help="Remove an empty directory, or a key")
@click.argument("args", metavar="KEY", nargs=-1, type=Bytes())
@click.pass_context
def rmdir(ctx: click.Context, args: tuple[bytes, ...]) -> None:
    """Remove the empty directory or the key KEY.

    \b
    Example:
      kvctl rmdir /config
    """
    key = key_of(args)
    show_removed(with_tree(ctx, lambda tree: tree.remove_directory(key, recursive=False)))
