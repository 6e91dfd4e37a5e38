"""Warns of ports that other hosts can use without authentication."""

from __future__ import annotations

import ipaddress
import ssl

from consensus.engine import Engine
from consensus.engines.native import NativeEngine
from consensus.errors import ConfigError
from consensus.runtime.logs import get_logger
from consensus.runtime.net.addresses import split_address

log = get_logger("consensus.hosting.exposure")


def check_peer_port(engine: Engine) -> None:
    """Refuse TLS in only one direction, and warn if the peer port is not protected."""
    if not isinstance(engine, NativeEngine):
        return  # PySyncObj's engine refuses such a port itself
    config = engine._config.transport
    if config.network or config.shared_port or "://" in config.listen:
        return
    if (config.tls_server is None) != (config.tls_client is None):
        raise ConfigError(
            "pass both tls_server= and tls_client=, or neither: all connections between members "
            "use TLS, or none does"
        )
    warn_if_unprotected("peer", config.listen, config.tls_server)


def warn_if_unprotected(port: str, address: str, tls: ssl.SSLContext | None) -> None:
    """Log a warning unless ``address`` is on loopback, or ``tls`` requires certificates."""
    if (tls is None or tls.verify_mode != ssl.CERT_REQUIRED) and not is_loopback(address):
        log.warning(
            f"the {port} port is not protected: everyone who can connect to it can read and change "
            "the state. Set secret= (--secret-file), or require certificates",
            address=address,
        )


def is_loopback(address: str) -> bool:
    """Return whether only its own host can reach "host:port"."""
    host = split_address(address, listen=True)[0].lower()
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")
