"""The options that all commands share.

They may stand before or after the command's name, or in ``ETCDCTL_...`` environment variables. The
command line takes precedence.
"""

from __future__ import annotations

import os
from functools import partial
from typing import Any, Final

import click

from kvstore.cli.kvctl.settings import settings_of
from kvstore.flags.golang import parse_duration_s


class Duration(click.ParamType[float]):
    """A Go duration: ``5s``, ``500ms``, ``1m30s``."""

    name = "duration"

    def convert(
        self, value: str | float, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        """Return seconds."""
        if isinstance(value, float):
            return value
        try:
            seconds = parse_duration_s(value)
        except ValueError:
            advice = "write it with a unit, for example 5s or 500ms"
            self.fail(f'"{value}" is not a duration: {advice}', param, ctx)
        if seconds < 0:
            self.fail(f'"{value}" is negative', param, ctx)
        return seconds


def _store(ctx: click.Context, param: click.Parameter, value: Any) -> None:
    if value is not None and param.name is not None:
        setattr(settings_of(ctx), param.name, value)


def _store_debug(ctx: click.Context, param: click.Parameter, value: Any) -> None:
    _store(ctx, param, value)
    # gRPC reads this when it is imported. Its log is not needed: errors contain the reason.
    os.environ["GRPC_VERBOSITY"] = "debug" if settings_of(ctx).debug else "none"


def _option(*names: str, callback: Any = _store, **how: Any) -> click.Option:
    option = click.Option(names, expose_value=False, callback=callback, default=None, **how)
    option.envvar = f"ETCDCTL_{option.name}".upper()
    return option


_V2_NAMES: Final = {
    "endpoints": ("--endpoint", "--peers", "-C"),
    "discovery_srv": ("-D",),
    "cacert": ("--ca-file",),
    "cert": ("--cert-file",),
    "key": ("--key-file",),
    "user": ("--username", "-u"),
    "dial_timeout": ("--timeout",),
    "command_timeout": ("--total-timeout",),
}
"""The names that etcdctl's v2 commands have for the shared options."""
_V2_VARIABLES: Final = {
    "endpoints": ("ETCDCTL_ENDPOINT", "ETCDCTL_PEERS"),
    "cacert": ("ETCDCTL_CA_FILE",),
    "cert": ("ETCDCTL_CERT_FILE",),
    "key": ("ETCDCTL_KEY_FILE",),
    "user": ("ETCDCTL_USERNAME",),
}


def _show_version(ctx: click.Context, param: click.Parameter, value: bool) -> None:
    if value:
        from kvstore.cli.kvctl.about import version

        ctx.invoke(version)
        ctx.exit()


def _add_v2_options(options: list[click.Option], *, is_program: bool) -> None:
    for option in options:
        option.opts += _V2_NAMES.get(str(option.name), ())
        option.envvar = [str(option.envvar), *_V2_VARIABLES.get(str(option.name), ())]
    unstored = partial(click.Option, expose_value=False)
    options += [
        unstored(["--no-sync"], is_flag=True, help="Accepted without effect."),
        unstored(["-o", "--output"], type=click.Choice(["simple"]), help="The output format."),
    ]
    if is_program:  # After the command, `set /key -v` would succeed without a write.
        text = "Print the version."
        options.append(
            unstored(["-v", "--version"], is_flag=True, callback=_show_version, help=text)
        )


def shared_options(hidden: bool, *, is_v2: bool = False) -> list[click.Option]:
    """Return the shared options: visible for the program, hidden for its commands."""
    options = [
        _option("--endpoints", metavar="LIST", help="Servers, comma-separated [127.0.0.1:2379]."),
        _option("-w", "--write-out", metavar="FORMAT", help="simple, json, table or fields."),
        _option("--hex/--no-hex", help=r"Print keys and values as \x61\x62, and IDs in hex."),
        _option(
            "--command-timeout", type=Duration(), help="Timeout for short-running commands [5s]."
        ),
        _option("--dial-timeout", type=Duration(), help="Connection timeout; 0 for none [2s]."),
        _option("--keepalive-time", type=Duration(), help="Time between pings [6s, the minimum]."),
        _option("--keepalive-timeout", type=Duration(), help="Timeout for a ping's response."),
        _option("--max-request-bytes", type=int, help="Largest request to send [no limit]."),
        _option("--max-recv-bytes", type=int, help="Largest response to accept [no limit]."),
        _option("-d", "--discovery-srv", metavar="DOMAIN", help="Find the servers in SRV records."),
        _option("--discovery-srv-name", metavar="SUFFIX", help="Suffix of the SRV service name."),
        _option(
            "--insecure-discovery/--no-insecure-discovery",
            help="Accept SRV records of servers without TLS [on].",
        ),
        _option("--cacert", metavar="FILE", help="CA certificates to trust (enables TLS)."),
        _option("--cert", metavar="FILE", help="Client certificate file."),
        _option("--key", metavar="FILE", help="Private key of --cert."),
        _option("--user", metavar="NAME[:PASSWORD]", help="User to authenticate as."),
        _option("--password", help="The password, if it is not part of --user."),
        _option("--auth-jwt-token", metavar="TOKEN", help="A token to use instead of --user."),
        _option(
            "--insecure-transport/--no-insecure-transport",
            help="No TLS for endpoints without a scheme [on].",
        ),
        _option(
            "--insecure-skip-tls-verify/--no-insecure-skip-tls-verify",
            help="Accept any certificate (for tests only).",
        ),
        _option("--debug/--no-debug", callback=_store_debug, help="Print gRPC's log."),
    ]
    if is_v2:
        _add_v2_options(options, is_program=not hidden)
    for option in options:
        option.hidden = option.hidden or hidden
        if hidden:
            option.envvar = None  # the program's own options have read the environment already
    return options
