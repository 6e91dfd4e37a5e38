"""Reads the settings that replace ``--initial-cluster``."""

from __future__ import annotations

from typing import Final

import attrs

from consensus.errors import ConfigError
from kvstore.flags.sources import Settings

SOURCES: Final = ("initial-cluster", "discovery", "discovery-srv", "discovery-endpoints")


@attrs.frozen(slots=True)
class SrvDiscovery:
    """The members are the SRV records of a domain; ``suffix`` tells its clusters apart."""

    domain: str
    suffix: str


@attrs.frozen(slots=True)
class V2Discovery:
    """The members register at a URL of etcd's v2 API, which is also their token."""

    token: str
    proxy: str
    request_timeout_s: float


@attrs.frozen(slots=True)
class V3Discovery:
    """The members register under a token in another cluster."""

    token: str
    endpoints: tuple[str, ...]
    dial_timeout_s: float
    request_timeout_s: float
    insecure_transport: bool
    skip_verify: bool
    cacert: str
    cert: str
    key: str
    server_name: str
    user: str
    password: str = attrs.field(repr=False)


Discovery = SrvDiscovery | V2Discovery | V3Discovery


def read_discovery(settings: Settings, warnings: list[str]) -> Discovery | None:
    """Return how to find the initial members; None if the settings list them."""
    given = [f"--{name}" for name in SOURCES if settings[name]]
    if len(given) > 1:
        raise ConfigError(
            f"multiple discovery or bootstrap flags are set. Choose one of {' and '.join(given)}"
        )
    if bool(settings["discovery-token"]) != bool(settings["discovery-endpoints"]):
        raise ConfigError("both --discovery-token and --discovery-endpoints must be set")
    if settings["discovery-srv"]:
        return SrvDiscovery(settings["discovery-srv"], settings["discovery-srv-name"])
    if settings["discovery-srv-name"]:
        warnings.append("--discovery-srv-name has no effect without --discovery-srv")
    timeout_s = settings.or_default("discovery-request-timeout")
    if settings["discovery"]:
        return V2Discovery(settings["discovery"], settings["discovery-proxy"], timeout_s)
    if not settings["discovery-endpoints"]:
        return None
    user, password = settings["discovery-user"], settings["discovery-password"]
    if not password:
        user, _, password = user.partition(":")
    return V3Discovery(
        token=settings["discovery-token"],
        endpoints=settings.names("discovery-endpoints"),
        dial_timeout_s=settings.or_default("discovery-dial-timeout"),
        request_timeout_s=timeout_s,
        insecure_transport=settings["discovery-insecure-transport"],
        skip_verify=settings["discovery-insecure-skip-tls-verify"],
        cacert=settings["discovery-cacert"],
        cert=settings["discovery-cert"],
        key=settings["discovery-key"],
        server_name=settings["discovery-server-name"],
        user=user,
        password=password,
    )
