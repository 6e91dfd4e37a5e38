"""The list of commands, and exit codes.

The list contains each command's module and a line of help, so that ``kvctl --help`` imports none of
them.
"""

from __future__ import annotations

import copy
import importlib
import os
import sys
from typing import Any, Final, NoReturn

import click

from kvstore.cli.kvctl.arguments import normalize
from kvstore.cli.kvctl.failures import EXIT_BAD_CONNECTION, EXIT_ERROR, Failure
from kvstore.cli.kvctl.options import shared_options

PROGRAM: Final = "kvctl"

INTRODUCTION: Final = """Client for kvstore and etcd clusters.

\b
Try:
  kvctl put /config/title Welcome     store a value
  kvctl get /config/title             read it
  kvctl get /config/ --prefix         read all keys with a prefix
  kvctl watch /config/ --prefix       print changes
  kvctl help put                      more on one command

Servers are named with --endpoints 10.0.1.10:2379,10.0.1.11:2379 or in the environment as
ETCDCTL_ENDPOINTS. ETCDCTL_API=2 gives etcdctl's older commands (set, get, rm, ls, watch -f -r).
"""


class LazyGroup(click.Group):
    """A group that imports its commands when they are called.

    Args:
        entries: name to ``(module:attribute, one line of help)``; modules below this package.
    """

    def __init__(self, *args: Any, entries: dict[str, tuple[str, str]], **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._entries = entries

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the names of all commands."""
        return sorted(self._entries)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import a command; its name may be abbreviated if that is unambiguous."""
        if cmd_name not in self._entries:
            started = [name for name in self._entries if name.startswith(cmd_name)]
            if len(started) != 1:
                return None
            cmd_name = started[0]
        where, _ = self._entries[cmd_name]
        module, _, attribute = where.partition(":")
        command = getattr(importlib.import_module(f"kvstore.cli.kvctl.{module}"), attribute)
        if not isinstance(command, click.Command):
            raise TypeError(f"{where} is not a command")
        return with_shared_options(command, is_v2=self._entries is V2_COMMANDS)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find a command; the error for an unknown one suggests similar names."""
        command = self.get_command(ctx, args[0])
        if command is None and not args[0].startswith("-"):
            raise Failure(self._unknown(ctx, args[0]))
        return super().resolve_command(ctx, args)

    def _unknown(self, ctx: click.Context, name: str) -> str:
        import difflib

        started = [each for each in self._entries if each.startswith(name)]
        close = started or difflib.get_close_matches(name, self._entries, n=3, cutoff=0.5)
        hint = f" Did you mean {' or '.join(close)}?" if close else ""
        if self._entries is V2_COMMANDS and name in COMMANDS:
            hint = " It is a command of API 3: unset ETCDCTL_API."
        elif name == "cluster-health":
            hint = f" Use `ETCDCTL_API=3 {PROGRAM} endpoint health --cluster`."
        return f'unknown command "{name}" for "{ctx.command_path}".{hint} See {PROGRAM} --help.'

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the list of commands without importing them."""
        with formatter.section("Commands"):
            formatter.write_dl([(name, self._entries[name][1]) for name in sorted(self._entries)])


def with_shared_options(command: click.Command, *, is_v2: bool) -> click.Command:
    """Return a copy of a command, and of its subcommands, with the shared options."""
    command = copy.copy(command)
    command.params = [*command.params, *shared_options(hidden=True, is_v2=is_v2)]
    if isinstance(command, click.Group):
        command.commands = {
            name: with_shared_options(child, is_v2=is_v2)
            for name, child in command.commands.items()
        }
    else:
        command.epilog = f"Options for all commands: {PROGRAM} --help."
    return command


COMMANDS: Final = {
    "get": ("kv:get", "Read a key, a range, or all keys with a prefix"),
    "put": ("kv:put", "Store a value at a key"),
    "del": ("kv:delete", "Delete a key, a range, or all keys with a prefix"),
    "compaction": ("kv:compaction", "Delete the history before a revision"),
    "txn": ("txn:txn", "Run several operations atomically, depending on conditions"),
    "watch": ("watch:watch", "Print changes of keys"),
    "lease": ("lease:lease", "Grant, renew, list and revoke leases"),
    "member": ("members:member", "List, add, promote and remove members"),
    "move-leader": ("members:move_leader", "Transfer leadership to another member"),
    "endpoint": ("cluster:endpoint", "Health, status and hashes of servers"),
    "alarm": ("cluster:alarm", "List and disarm alarms"),
    "defrag": ("cluster:defrag", "Return free space to the file system"),
    "downgrade": ("downgrade:downgrade", "Validate, enable and cancel a downgrade"),
    "auth": ("auth:auth", "Enable and disable authentication"),
    "user": ("auth:user", "Manage users"),
    "role": ("auth:role", "Manage roles and their permissions"),
    "snapshot": ("snapshot:snapshot", "Save, inspect and restore backups"),
    "lock": ("concurrency:lock", "Hold a lock, optionally while a program runs"),
    "elect": ("concurrency:elect", "Campaign in an election, or observe it"),
    "version": ("about:version", "Print the version"),
    "completion": ("about:completion", "Print a completion script for a shell"),
    "help": ("about:show_help", "Show the help of a command"),
    "options": ("about:options", "Show the options of all commands"),
    "set": ("v2.commands:set_key", "Store a value (as etcdctl v2: prints it)"),
    "rm": ("v2.commands:rm", "Remove a key or a directory (as etcdctl v2)"),
    "mk": ("v2.commands:mk", "Store a value at a new key (as etcdctl v2)"),
    "ls": ("v2.commands:ls", "List a directory (as etcdctl v2)"),
}

V2_COMMANDS: Final = {
    "set": ("v2.commands:set_key", "set the value of a key"),
    "get": ("v2.commands:get", "retrieve the value of a key"),
    "mk": ("v2.commands:mk", "make a new key with a given value"),
    "mkdir": ("v2.directories:mkdir", "make a new directory"),
    "rm": ("v2.commands:rm", "remove a key or a directory"),
    "rmdir": ("v2.directories:rmdir", "remove an empty directory or a key"),
    "ls": ("v2.commands:ls", "list a directory"),
    "setdir": ("v2.directories:setdir", "make a directory, or set its TTL"),
    "update": ("v2.commands:update", "change the value of a key that exists"),
    "updatedir": ("v2.directories:updatedir", "set the TTL of an existing directory"),
    "watch": ("v2.watch:watch", "watch a key for changes"),
    "exec-watch": ("v2.watch:exec_watch", "run a program at each change"),
    "version": ("about:version", "print the version"),
    "help": ("about:show_help", "explain a command"),
}

V2_INTRODUCTION: Final = """etcdctl's commands of API version 2, on the data of a v3 cluster.

\b
Try:
  kvctl set /config/title Welcome     store a value
  kvctl get /config/title             read it
  kvctl ls -r /                       list all
  kvctl watch -f -r /config           print changes

Unset ETCDCTL_API for the commands of version 3 (put, txn, lease and more).
"""


def program(api: str) -> LazyGroup:
    """Return the program for an API version, "2" or "3". Fails for any other."""
    if api not in ("2", "3"):
        raise Failure(f"ETCDCTL_API={api} is not supported: unset it for 3, or set it to 2")
    return LazyGroup(
        name=PROGRAM,
        entries=V2_COMMANDS if api == "2" else COMMANDS,
        help=V2_INTRODUCTION if api == "2" else INTRODUCTION,
        params=list[click.Parameter](shared_options(hidden=False, is_v2=api == "2")),
        context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
        no_args_is_help=True,
    )


def run(arguments: list[str] | None = None) -> NoReturn:
    """Run the program and exit with etcdctl's exit code."""
    given = sys.argv[1:] if arguments is None else arguments
    api = os.environ.get("ETCDCTL_API") or "3"
    sys.exit(_status(given, api))


def _status(given: list[str], api: str) -> int:
    try:
        root = program(api)
        words = normalize(root, given, is_v2=api == "2")
        outcome = root.main(words, prog_name=PROGRAM, standalone_mode=False)
        sys.stdout.flush()
    except Failure as failure:
        if str(failure):
            lead = "Error:  " if api == "2" and failure.lead else failure.lead
            click.echo(f"{lead}{failure}", err=True)
        return failure.status
    except click.exceptions.NoArgsIsHelpError as bare:
        click.echo(bare.format_message())
        return 0
    except click.UsageError as wrong:
        where = wrong.ctx.command_path if wrong.ctx is not None else PROGRAM
        click.echo(f"Error: {wrong.format_message()} See {where} -h.", err=True)
        return EXIT_ERROR
    except click.Abort:
        return 130
    except BrokenPipeError:
        # The reader of the output has ended.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return EXIT_ERROR
    except Exception as error:
        return _failed_call(error)
    return outcome if isinstance(outcome, int) else 0


def _failed_call(error: Exception) -> int:
    """Print an error of the client; raise any other error again."""
    from consensus.client.failures import CLOSED
    from kvstore.cli.kvctl.library_port import has_no_address, library_advice
    from kvstore.client import EndpointsUnavailable, EtcdError, SnapshotDamaged
    from kvstore.client.errors import TlsProblem
    from kvstore.errors import AUTH_FAILED as WRONG_PASSWORD

    if isinstance(error, EndpointsUnavailable):
        hint = "check that a server runs there, or set --endpoints or ETCDCTL_ENDPOINTS"
        if TlsProblem.HOST_NAME in error.tls_problems:
            hint = "use a name or address of its certificate in --endpoints"
        elif TlsProblem.CERTIFICATE in error.tls_problems:
            hint = "set --cacert to its CA, and --cert and --key to your certificate"
        elif all(map(has_no_address, error.failures)):
            hint = "check the host names in --endpoints or ETCDCTL_ENDPOINTS, or use IP addresses"
        elif advice := library_advice(error.failures):
            hint = advice
        elif CLOSED.text in error.failures.values():
            # kvstore sends no TLS alert, so a rejection looks like a load balancer without members.
            hint = (
                "check that a server runs there, and read its log: it may require TLS, or have "
                "rejected your certificate as revoked or for its name"
            )
        click.echo(f"Error: {error}; {hint}", err=True)
    elif isinstance(error, EtcdError | SnapshotDamaged | OSError):
        click.echo(f"Error: {error}", err=True)
        if isinstance(error, EtcdError) and error.status == WRONG_PASSWORD:
            return EXIT_BAD_CONNECTION
    elif isinstance(error, UnicodeError):
        click.echo(f"Error: names and passwords must be UTF-8: {error}", err=True)
    else:
        raise error
    return EXIT_ERROR
