"""Compares host names and addresses with the names in a certificate."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import socket

from cryptography import x509


def alternative_names(certificate: x509.Certificate) -> list[str]:
    """Return the DNS names and IP addresses for which a certificate is valid."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return []
    return [str(name.value) for name in names if isinstance(name, x509.DNSName | x509.IPAddress)]


def is_valid_for(certificate: x509.Certificate, host: str) -> bool:
    """Whether a certificate has a name or address; ``*`` in it stands for the first label."""
    names = {name.lower() for name in alternative_names(certificate)}
    with contextlib.suppress(ValueError):
        return str(ipaddress.ip_address(host.strip("[]"))) in names
    host = host.lower().rstrip(".")
    return host in names or f"*.{host.partition('.')[2]}" in names


async def source_refusal(address: str, der: bytes) -> str:
    """Return why a certificate does not belong to an IP address; empty if it does.

    As in etcd, a certificate without names belongs to every address.
    """
    try:
        certificate = x509.load_der_x509_certificate(der)
        names = alternative_names(certificate)
    except ValueError as error:
        return f"the certificate cannot be read: {error}"
    if not names or is_valid_for(certificate, address):
        return ""
    loop = asyncio.get_running_loop()
    for name in names:
        with contextlib.suppress(OSError, UnicodeError):
            if name.startswith("*."):
                host, _ = await loop.getnameinfo((address, 0), socket.NI_NAMEREQD)
                if is_valid_for(certificate, host):
                    return ""
            elif any(found[4][0] == address for found in await loop.getaddrinfo(name, None)):
                return ""
    return (
        f"the connection comes from {address}, but its certificate is for {', '.join(names)} "
        "(--peer-skip-client-san-verification=false)"
    )
