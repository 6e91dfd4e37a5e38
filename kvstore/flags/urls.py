"""Parses listen and advertise URLs with etcd's checks."""

from __future__ import annotations

import ipaddress
from typing import Final
from urllib.parse import urlsplit

import attrs

from consensus.errors import ConfigError
from consensus.runtime.net.addresses import is_ip_address, join_address

SCHEMES: Final = ("http", "https", "unix", "unixs")
EVERY_ADDRESS: Final = "::"


@attrs.frozen(slots=True)
class Url:
    """A URL of a flag; ``text`` is the original, and ``host`` has no brackets."""

    text: str
    scheme: str
    host: str
    port: int

    @property
    def secure(self) -> bool:
        """Whether connections use TLS."""
        return self.scheme in ("https", "unixs")

    @property
    def is_unix(self) -> bool:
        """Whether it names a unix socket."""
        return self.scheme in ("unix", "unixs")

    @property
    def peer_address(self) -> str:
        """The address in the format of engines."""
        return f"unix://{self.address}" if self.is_unix else self.address

    @property
    def address(self) -> str:
        """``host:port``, with brackets for IPv6, or the path of a unix:// socket."""
        if self.is_unix:
            return self.text.partition(":")[2].removeprefix("//")
        return join_address(self.host, self.port)

    @property
    def normal_address(self) -> str:
        """``address`` for comparisons, in which all spellings of an IP address are equal."""
        return self.address if self.is_unix else join_address(normal_host(self.host), self.port)


def normal_host(host: str) -> str:
    """Return the usual spelling of an IP address, or a name unchanged."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host
    return str(getattr(address, "ipv4_mapped", None) or address)


def parse_url(text: str, flag: str) -> Url:
    """Parse the URL of a flag; raise ``ConfigError`` if etcd would refuse it."""
    wrong = f"--{flag}: "
    if any(character.isspace() for character in text):
        raise ConfigError(f"{wrong}{text!r} has white space inside")
    try:
        parts = urlsplit(text)
        port = parts.port
    except ValueError as error:
        raise ConfigError(f"{wrong}{text!r} is not a URL ({error})") from None
    if parts.scheme not in SCHEMES:
        raise ConfigError(
            f"{wrong}URL scheme must be http, https, unix, or unixs: {text}"
            + ("" if parts.scheme and "://" in text else f" (did you mean http://{text}?)")
        )
    if parts.scheme in ("unix", "unixs"):
        url = Url(text, parts.scheme, "", 0)
        if not url.address:
            raise ConfigError(f"{wrong}{text} has no path to a socket")
        return url
    listens = flag.startswith("listen-")
    host = parts.hostname or (EVERY_ADDRESS if listens else "")  # as in Go
    if not host or port is None:
        raise ConfigError(f'{wrong}URL address does not have the form "host:port": {text}')
    if parts.path not in ("", "/") or parts.query or parts.fragment:
        raise ConfigError(f"{wrong}URL must not contain a path: {text}")
    if parts.username is not None:
        raise ConfigError(f"{wrong}URL must not contain a user name: {text}")
    if listens and host != "localhost" and not is_ip_address(host):
        raise ConfigError(
            f"{wrong}expected IP in URL for binding ({text}); names belong in the advertise flags"
        )
    return Url(text.rstrip("/"), parts.scheme, host, port)


def parse_urls(text: str, flag: str) -> tuple[Url, ...]:
    """Parse a comma-separated list of one or more URLs, and drop repetitions; see ``parse_url``."""
    parts = [part.strip() for part in text.split(",")]
    urls = tuple(parse_url(part, flag) for part in parts if part)
    if not urls:
        raise ConfigError(f"--{flag}: expected at least one URL, got {text!r}")
    return tuple({(url.scheme, url.address): url for url in urls}.values())
