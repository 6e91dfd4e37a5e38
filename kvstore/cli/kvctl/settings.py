"""The options that all commands share.

They may stand before or after the command's name, or in ``ETCDCTL_...`` environment variables. The
command line takes precedence.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Final, TypeVar

import attrs
import click

from kvstore.cli.kvctl.failures import EXIT_BAD_CONNECTION, BadArguments, Failure
from kvstore.flags.golang import parse_duration_s

if TYPE_CHECKING:
    from kvstore.cli.kvctl.printers import Printer
    from kvstore.client import AsyncClient, Connection

R = TypeVar("R")

DEFAULT_ENDPOINTS: Final = "127.0.0.1:2379"


@attrs.define
class Settings:
    """The values of the shared options."""

    endpoints: str = DEFAULT_ENDPOINTS
    write_out: str = "simple"
    hex: bool = False
    dial_timeout: float = 2.0
    command_timeout: float = 5.0
    cacert: str = ""
    cert: str = ""
    key: str = ""
    insecure_skip_tls_verify: bool = False
    insecure_transport: bool = True
    user: str = ""
    password: str = ""
    auth_jwt_token: str = ""
    discovery_srv: str = ""
    discovery_srv_name: str = ""
    insecure_discovery: bool = True
    keepalive_time: float | None = None
    keepalive_timeout: float | None = None
    max_request_bytes: int = 0
    max_recv_bytes: int = 0
    debug: bool = False
    _discovered: list[str] = attrs.field(factory=list, init=False)

    @property
    def endpoint_list(self) -> list[str]:
        """The list of endpoints. Fails if it is empty. Its first use needs its own event loop."""
        if self.discovery_srv and not self._discovered:
            from kvstore.cli.kvctl.discovery import find_endpoints

            self._discovered = find_endpoints(
                self.discovery_srv, self.discovery_srv_name, insecure=self.insecure_discovery
            )
        if self._discovered:
            return self._discovered
        listed = [each.strip() for each in self.endpoints.split(",") if each.strip()]
        if not listed:
            raise BadArguments(f"--endpoints is empty: name one, for example {DEFAULT_ENDPOINTS}")
        return listed

    def client(self) -> AsyncClient:
        """Create a client. Fails if the options contradict each other."""
        from kvstore.client import AsyncClient

        client = self._create(AsyncClient)
        self._configure(client.connection)
        return client

    def _configure(self, connection: Connection) -> None:
        from kvstore.client.endpoints import ChannelLimits

        sent, received = max(self.max_request_bytes, 0), max(self.max_recv_bytes, 0)
        if 0 < received < sent:
            raise Failure(
                f"gRPC message recv limit ({received} bytes) must be greater than send limit "
                f"({sent} bytes)",
                EXIT_BAD_CONNECTION,
            )
        token = self.auth_jwt_token.removeprefix("\ufeff").strip()
        if not (token.isascii() and token.isprintable()):
            raise BadArguments("--auth-jwt-token is not a token: give one line of ASCII")
        limits = ChannelLimits(self.keepalive_time, self.keepalive_timeout, sent, received)
        connection._configure(limits, token)

    def _create(self, client_type: Callable[..., R]) -> R:
        user, _, password = self.user.partition(":")
        if user and not (password or self.auth_jwt_token):
            password = self.password or _asked_password(user)
        try:
            return client_type(
                self.endpoint_list,
                timeout_s=self.command_timeout,
                dial_timeout_s=self.dial_timeout,
                tls=self._tls(),
                user=user or None,
                password=password,
            )
        except ValueError as error:
            raise Failure(str(error)) from None

    def _tls(self) -> Any:
        secure = any(each.startswith("https://") for each in self.endpoint_list)
        files = (self.cacert, self.cert, self.key)
        if not (secure or any(files) or not self.insecure_transport):
            return None
        from kvstore.client import Tls

        for path in filter(None, files):
            if not os.access(path, os.R_OK):
                raise Failure(f"cannot read {path}: check --cacert, --cert and --key")
        skip = self.insecure_skip_tls_verify
        return Tls(self.cacert or None, self.cert or None, self.key or None, skip_verify=skip)

    def printer(self) -> Printer:
        """Return the printer for the output format. Fails if the format is unknown."""
        from kvstore.cli.kvctl.printers import printer_for

        return printer_for(self.write_out, self.hex)

    def call(self, rpc: str, request: Any) -> Any:
        """Make one call of etcd's API, by its name in ``kvstore.client.rpcs``."""
        import asyncio

        from kvstore.client import Connection, rpcs  # not the whole client, which loads longer

        connection = self._create(Connection)
        self._configure(connection)

        async def session() -> Any:
            try:
                return await connection.call(getattr(rpcs, rpc), request)
            finally:
                await connection.close()

        return asyncio.run(session())

    def run(self, work: Callable[[AsyncClient], Awaitable[R]]) -> R:
        """Run a coroutine with a client; return its result."""
        import asyncio

        client = self.client()

        async def session() -> R:
            async with client:
                return await work(client)

        return asyncio.run(session())


def _asked_password(user: str) -> str:
    if not sys.stdin.isatty():
        raise Failure(f"no password: write --user {user}:PASSWORD, or add --password PASSWORD")
    password: str = click.prompt("Password", hide_input=True, err=True)
    return password


class Duration(click.ParamType):  # type: ignore[type-arg]  # generic since click 8.4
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


def settings_of(ctx: click.Context) -> Settings:
    """Return the settings, which all contexts of a run share."""
    return ctx.find_root().ensure_object(Settings)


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


def shared_options(hidden: bool) -> list[click.Option]:
    """Return the shared options: visible for the program, hidden for its commands."""
    options = [
        _option("--endpoints", metavar="LIST", help="Servers, comma-separated [127.0.0.1:2379]."),
        _option("-w", "--write-out", metavar="FORMAT", help="simple, json, table or fields."),
        _option("--hex/--no-hex", help=r"Print keys and values as \x61\x62."),
        _option("--command-timeout", type=Duration(), help="Timeout of a short command [5s]."),
        _option("--dial-timeout", type=Duration(), help="Connection timeout [2s]."),
        _option("--keepalive-time", type=Duration(), help="Time between pings [6s, the minimum]."),
        _option("--keepalive-timeout", type=Duration(), help="Time to answer a ping."),
        _option("--max-request-bytes", type=int, help="Largest request to send [no limit]."),
        _option("--max-recv-bytes", type=int, help="Largest response to accept [no limit]."),
        _option("-d", "--discovery-srv", metavar="DOMAIN", help="Find the servers in SRV records."),
        _option("--discovery-srv-name", metavar="SUFFIX", help="Of the SRV records' service."),
        _option(
            "--insecure-discovery/--no-insecure-discovery",
            help="Accept SRV records of servers without TLS [on].",
        ),
        _option("--cacert", metavar="FILE", help="Certificates to trust (enables TLS)."),
        _option("--cert", metavar="FILE", help="The client's own certificate."),
        _option("--key", metavar="FILE", help="The client's own key."),
        _option("--user", metavar="NAME[:PASSWORD]", help="For a cluster with authentication."),
        _option("--password", help="The password, if it is not part of --user."),
        _option("--auth-jwt-token", metavar="TOKEN", help="A token to use instead of --user."),
        _option(
            "--insecure-transport/--no-insecure-transport",
            help="No TLS where an endpoint has no scheme [on].",
        ),
        _option(
            "--insecure-skip-tls-verify/--no-insecure-skip-tls-verify",
            help="Accept any certificate (tests).",
        ),
        _option("--debug/--no-debug", callback=_store_debug, help="Print gRPC's log."),
    ]
    for option in options:
        option.hidden = option.hidden or hidden
        if hidden:
            option.envvar = None  # the program's own options have read the environment already
    return options
