"""Adds the wrong file or host name to gRPC's TLS errors, which have neither."""

from __future__ import annotations

from pathlib import Path

from consensus.errors import ConfigError
from consensus.runtime.tls import TlsFiles, client_context
from kvstore.client.addresses import Endpoint, Tls


def explain(reason: str, endpoint: Endpoint, tls: Tls) -> str:
    """Return the reason for a failed TLS connection, with its cause if that is known."""
    if "hostname verification" in reason.lower() or "is not in peer certificate" in reason:
        host = tls.server_name or endpoint.target.rpartition(":")[0]
        return f"its certificate is not valid for the host name {host!r}"
    if "CERTIFICATE_VERIFY_FAILED" in reason and tls.ca_pem is None:
        trusted = tls.ca_file or "the system's authorities"
        return f"{reason.removesuffix(': OK')}, checked against {trusted}"
    if "security handshaker" in reason:
        return _wrong_file(tls) or reason
    if tls.cert_file and reason.endswith("does not accept this one"):
        return f"it does not accept the certificate {tls.cert_file}"
    if tls.cert_file and reason.endswith("Socket closed"):
        return f"it closed the connection, and may not allow the certificate {tls.cert_file}"
    return reason


def _wrong_file(tls: Tls) -> str:
    names = (tls.cert_file, tls.key_file, tls.ca_file)
    cert, key, ca = (Path(name) if name else None for name in names)
    labels = ("client certificate", "key of the client certificate", "trusted certificates")
    try:
        client_context(TlsFiles(cert=cert, key=key, trusted_ca=ca, flags=labels))
    except ConfigError as error:
        return str(error)
    return ""
