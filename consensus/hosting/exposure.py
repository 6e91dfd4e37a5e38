"""Warns of ports that other hosts can use without authentication."""

from __future__ import annotations

import ipaddress
import ssl

from consensus.runtime.addresses import split_address
from consensus.runtime.logs import get_logger

log = get_logger(__name__)


def warn_if_unprotected(port: str, address: str, tls: ssl.SSLContext | None) -> None:
    """Log a warning unless ``address`` is on loopback, or ``tls`` requires certificates."""
    if (tls is None or tls.verify_mode != ssl.CERT_REQUIRED) and not _is_loopback(address):
        log.warning(
            f"the {port} port is not protected: everyone who can connect to it can read and change "
            "the state. Set secret= (--secret-file), or require certificates",
            address=address,
        )


def _is_loopback(address: str) -> bool:
    host = split_address(address, listen=True)[0].lower()
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")
