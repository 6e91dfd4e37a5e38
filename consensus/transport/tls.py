"""Describes errors of TLS connections for the log."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Mapping
from typing import Final

from consensus.runtime.security.secret import FORBIDDEN_BY_POLICY, check_policy
from consensus.runtime.security.verification import VerifyingContext

_ALERTS: Final[Mapping[str, str]] = {
    "UNKNOWN_CA": "it does not trust the authority that signed this member's certificate",
    "BAD_CERTIFICATE": "it does not accept this member's certificate",
    "CERTIFICATE_EXPIRED": "it reports that this member's certificate has expired",
    "CERTIFICATE_REQUIRED": "it requires a certificate, and this member has none",
}
"""Alerts that end a handshake (RFC 8446, section 6.2)."""

_NO_ED25519: Final = ("NO_SHARED_SIGNATURE_ALGORITHMS", "NO_SUITABLE_SIGNATURE_ALGORITHM")
"""A server's errors if its client does not offer that algorithm."""

CLOSED_WITHOUT_ALERT: Final = (
    "it ended the connection at once: it may not accept this member's certificate, or not speak TLS"
)
"""For a connection that ended without an alert."""

OTHER_SECRET: Final = (
    "it ended the handshake: it may have another secret, or none. Give all members the same secret"
)


def tls_error_reason(error: Exception, context: ssl.SSLContext | None = None) -> str:
    """Describe an error of a TLS handshake; empty if the error has another cause."""
    reason = _reason_with_certificates(error)
    has_secret = isinstance(context, VerifyingContext) and context.identity is not None
    return (policy_reason(error) or OTHER_SECRET) if reason and has_secret else reason


def policy_reason(error: Exception) -> str:
    """Return which host's OpenSSL policy has ended a handshake with a secret; otherwise ""."""
    if not check_policy():
        return FORBIDDEN_BY_POLICY
    if getattr(error, "reason", "") in _NO_ED25519:
        return "it does not allow Ed25519, which a secret needs. In FIPS mode, use certificates"
    return ""


def _reason_with_certificates(error: Exception) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is not accepted: {error.verify_message}"
    if isinstance(error, ssl.SSLEOFError):
        return CLOSED_WITHOUT_ALERT
    if isinstance(error, ssl.SSLError):
        reason = error.reason or ""
        if reason == "WRONG_VERSION_NUMBER":
            return "it does not speak TLS there"
        if reason == "PEER_DID_NOT_RETURN_A_CERTIFICATE":
            return "it shows no certificate"
        _, _, alert = reason.partition("_ALERT_")
        return _ALERTS.get(alert) or f"TLS failed: {reason.lower().replace('_', ' ') or error}"
    if isinstance(error, (ConnectionResetError, asyncio.IncompleteReadError)):
        return CLOSED_WITHOUT_ALERT
    return ""
