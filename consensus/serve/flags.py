"""Creates the engine of ``raftyard serve`` from its flags, given by names without dashes."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from consensus.engine import Engine
from consensus.engines.local import LocalEngine
from consensus.engines.native import NativeEngine
from consensus.errors import ConfigError
from consensus.runtime.certificates import Certificates
from consensus.runtime.tls import TlsFiles, check_peer_urls
from consensus.transport.peerdial import PEER_DIAL_VARIABLE, read_peer_dial

Flags = Mapping[str, Any]

PEER_SCHEMES: Final = ("http", "https")


def client_addresses(flags: Flags) -> list[str]:
    """Return the addresses to listen on for clients, each "host:port".

    Raises:
        ConfigError: a URL is not http://host:port or https://host:port.
    """
    return [urlsplit(url).netloc for url in _client_urls(flags)]


def _client_urls(flags: Flags) -> list[str]:
    urls = _split(flags["listen-client-urls"])
    return [_listen_url(url, "--listen-client-urls", PEER_SCHEMES) for url in urls]


def _client_files(flags: Flags) -> TlsFiles:
    """Return the certificates of the client port. With them, no URL may bypass TLS."""
    files = TlsFiles.of(flags)
    if files.require_client_cert and files.trusted_ca is None:
        raise ConfigError("--client-cert-auth needs --trusted-ca-file")
    for url in _client_urls(flags):
        secure = urlsplit(url).scheme == "https"
        if secure and files.empty:
            raise ConfigError(f"--listen-client-urls: {url} needs --cert-file and --key-file")
        if not secure and not files.empty:
            raise ConfigError(f"--listen-client-urls: with certificates, {url} must be https://")
    return files


def load_certificates(flags: Flags) -> Certificates:
    """Return the certificates for connections of members and of clients.

    Raises:
        ConfigError: a file is missing or wrong, or does not match the members' URLs.
    """
    files = TlsFiles.of(flags, "peer-")
    urls = [_peer_url(flags), *_member_urls(flags).values()]
    https = [url for url in urls if urlsplit(url).scheme == "https"]
    if flags["engine"] != "native" and (https or not files.empty):
        reason = f"{https[0]} cannot be served" if https else "remove the --peer-*-file flags"
        raise ConfigError(f"--engine {flags['engine']} has no TLS between members: {reason}")
    check_peer_urls(files, urls)
    return Certificates(peers=files, clients=_client_files(flags))


def create_engine(flags: Flags, directory: Path, certificates: Certificates) -> Engine:
    """Return the engine of this member.

    Args:
        flags: the flags.
        directory: the data directory.
        certificates: for connections between members.

    Raises:
        ConfigError: a flag is wrong, or flags contradict each other.
    """
    engine, name = flags["engine"], flags["name"]
    listen = urlsplit(_peer_url(flags)).netloc
    members = {member: urlsplit(url).netloc for member, url in _member_urls(flags).items()}
    if engine == "local":
        if len(members) > 1:
            raise ConfigError("--engine local is one member in memory; it cannot be a cluster")
        return LocalEngine(name)
    common: dict[str, Any] = {
        "election_timeout_ms": flags["election-timeout"],
        "heartbeat_interval_ms": flags["heartbeat-interval"],
        "snapshot_entries": flags["snapshot-count"],
        "listen": listen,
        "dial": read_peer_dial(os.environ.get(PEER_DIAL_VARIABLE, "")),
    }
    join = flags["initial-cluster-state"] == "existing"
    if engine == "native":
        if flags["peer-password-file"] is not None:
            raise ConfigError("--peer-password-file belongs to --engine pysyncobj; remove it")
        return NativeEngine(
            name,
            members,
            directory,
            cluster=flags["initial-cluster-token"],
            join=join,
            tls_server=certificates.peers_in,
            tls_client=certificates.peers_out,
            **common,
        )
    if join:
        raise ConfigError("--initial-cluster-state existing needs --engine native")
    try:
        from consensus.engines.pysyncobj import PySyncObjEngine
    except ModuleNotFoundError:
        raise ConfigError("--engine pysyncobj needs the extra [pysyncobj]: install it") from None
    password = _read_password(flags["peer-password-file"])
    return PySyncObjEngine(name, members, directory, password=password, **common)


def parse_member(text: str, flag: str) -> tuple[str, str]:
    """Return name and peer URL of a member from "name=http://host:port".

    Raises:
        ConfigError: ``text``, the value of ``flag``, has another form.
    """
    member, equals, url = text.strip().partition("=")
    if not equals or not member:
        raise ConfigError(f"{flag}: {text!r} is not name=http://host:port, or https://")
    return member, _check_url(url, flag, PEER_SCHEMES)


def _member_urls(flags: Flags) -> dict[str, str]:
    """Return the peer URL of each member from ``--initial-cluster``."""
    text, name = flags["initial-cluster"], flags["name"]
    if not text:
        return {name: _peer_url(flags)}
    members: dict[str, str] = {}
    for part in _split(text):
        member, url = parse_member(part, "--initial-cluster")
        if member in members:
            raise ConfigError(f"--initial-cluster: {member!r} is named twice")
        members[member] = url
    if name not in members:
        raise ConfigError(
            f"--initial-cluster does not name this member, {name!r} (--name); "
            f"it names {', '.join(members)}"
        )
    return members


def _peer_url(flags: Flags) -> str:
    urls = _split(flags["listen-peer-urls"])
    if len(urls) > 1:
        raise ConfigError(f"--listen-peer-urls: one URL is served, not {len(urls)}")
    return _listen_url(urls[0], "--listen-peer-urls", PEER_SCHEMES)


def _split(text: str) -> list[str]:
    """Return the parts of a comma-separated list, without empty ones at its end."""
    return [part.strip() for part in text.split(",") if part.strip()] or [text]


def _listen_url(url: str, flag: str, schemes: tuple[str, ...]) -> str:
    """Return a URL to listen on; without a host it means all addresses."""
    return _check_url(url.replace("://:", "://[::]:", 1), flag, schemes)


def _check_url(url: str, flag: str, schemes: tuple[str, ...]) -> str:
    try:
        parsed = urlsplit(url)
        if parsed.scheme in schemes and parsed.hostname and parsed.port:
            return url
    except ValueError:
        pass
    expected = " or ".join(f"{scheme}://host:port" for scheme in schemes)
    raise ConfigError(f"{flag}: {url!r} is not {expected}")


def _read_password(path: Path | None) -> str | None:
    if path is None:
        return None
    try:
        password = path.read_text().strip()
    except OSError as error:
        raise ConfigError(f"--peer-password-file: {path}: {error.strerror}") from None
    if not password:
        raise ConfigError(f"--peer-password-file: {path} is empty")
    return password
