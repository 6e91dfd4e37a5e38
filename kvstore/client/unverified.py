"""Certificates for clients that do not verify the server.

gRPC always verifies. The client therefore fetches the server's certificate first and trusts it,
with the name that it contains.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Sequence
from typing import Any, Final

from consensus.runtime.net.connections import open_socket
from consensus.runtime.security.trust import StandardContext

_TCP_TIMEOUT_S: Final = 60.0
"""The caller's dial timeout usually ends the wait earlier."""


async def fetch_certificate(
    host: str, addresses: Sequence[str], port: int, cert_file: str | None, key_file: str | None
) -> tuple[bytes, str]:
    """Return a server's certificate (PEM) and a name from it.

    Args:
        addresses: the IP addresses of ``host``.
        cert_file, key_file: the client's certificate, if the server requires one.

    Raises:
        OSError: no answer, no TLS, or an expired certificate, which gRPC never accepts.
    """
    context = StandardContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    if cert_file is not None:
        context.load_cert_chain(cert_file, key_file)
    der = await _certificate(host, addresses, port, context, binary=True)
    pem = ssl.DER_cert_to_PEM_cert(der)
    # Python decodes only verified certificates.
    context.verify_mode = ssl.CERT_REQUIRED
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.load_verify_locations(cadata=pem)
    return pem.encode(), _name_in(await _certificate(host, addresses, port, context, binary=False))


async def _certificate(
    host: str, addresses: Sequence[str], port: int, context: ssl.SSLContext, *, binary: bool
) -> Any:
    connected = await open_socket(addresses, port, _TCP_TIMEOUT_S)
    _, writer = await asyncio.open_connection(sock=connected, ssl=context, server_hostname=host)
    try:
        return writer.get_extra_info("ssl_object").getpeercert(binary)
    finally:
        writer.close()
        writer.transport.abort()  # the event loop may end before the server confirms the close


def _name_in(certificate: dict[str, Any]) -> str:
    """Return a host name or address of a certificate."""
    for _, name in certificate.get("subjectAltName", ()):
        return str(name).replace("*", "any")
    for ((kind, name),) in certificate.get("subject", ()):
        if kind == "commonName":
            return str(name)
    return ""
