"""Adds the wrong file or host name to gRPC's TLS errors, which have neither."""

from __future__ import annotations

from pathlib import Path

from consensus.client.failures import Failure
from consensus.errors import ConfigError
from consensus.runtime.security.tls import TlsFiles, client_context
from kvstore.client.addresses import Endpoint, Tls
from kvstore.client.errors import TlsProblem
from kvstore.client.failover import Unreachable


def tls_error(details: str, failure: Failure, endpoint: Endpoint, tls: Tls) -> Unreachable:
    """Return the error for a failed TLS connection, with its cause if that is known.

    gRPC reports the cause only in its message, ``details``; ``failure`` is its classification.
    """
    reason = failure.text
    if "hostname verification" in reason.lower() or "is not in peer certificate" in reason:
        host = tls.server_name or endpoint.target.rpartition(":")[0]
        reason = f"its certificate is not valid for the host name {host!r}"
        return Unreachable(reason, TlsProblem.HOST_NAME)
    if "CERTIFICATE_VERIFY_FAILED" in reason and tls.ca_pem is None:
        trusted = tls.ca_file or "the system's authorities"
        reason = f"{reason.removesuffix(': OK')}, checked against {trusted}"
    elif "security handshaker" in reason or "empty address list" in reason:
        reason = wrong_file(tls) or reason
    elif "TSI_DATA_CORRUPTED" in details or "Secure read failed" in details:
        if tls.cert_file:
            reason = f"it does not accept the certificate {tls.cert_file}"
    elif "certificate" not in details.lower():
        return Unreachable(reason)
    return Unreachable(reason, TlsProblem.CERTIFICATE)


def files_of(tls: Tls) -> TlsFiles:
    """Return the files of the options, with the names that errors have for them."""
    names = (tls.cert_file, tls.key_file, tls.ca_file)
    cert, key, ca = (Path(name) if name else None for name in names)
    labels = ("client certificate", "key of the client certificate", "trusted certificates")
    return TlsFiles(cert=cert, key=key, trusted_ca=ca, flags=labels)


def wrong_file(tls: Tls) -> str:
    """Return why one of the files cannot be used; empty if all can."""
    try:
        client_context(files_of(tls))
    except ConfigError as error:
        return str(error)
    return ""
