"""Reads when the certificates of a PEM file are valid."""

from __future__ import annotations

import functools
import time
from collections.abc import Sequence
from typing import NamedTuple

from consensus.runtime.logs import get_logger

log = get_logger("consensus.runtime.validity")


class Validity(NamedTuple):
    """The life of a certificate, in seconds since 1970, and the names that link it in a chain."""

    begin_s: float
    end_s: float
    subject: bytes
    issuer: bytes


@functools.lru_cache(maxsize=16)
def validities_in(pem: bytes) -> Sequence[Validity]:
    """Return the validity of each certificate; nothing if they cannot be read."""
    try:
        from cryptography import x509
    except ImportError:  # clients do not need the package
        return ()
    try:
        return [
            Validity(
                certificate.not_valid_before_utc.timestamp(),
                certificate.not_valid_after_utc.timestamp(),
                certificate.subject.public_bytes(),
                certificate.issuer.public_bytes(),
            )
            for certificate in x509.load_pem_x509_certificates(pem)
        ]
    except (ValueError, TypeError, x509.InvalidVersion) as error:  # OpenSSL is more tolerant
        log.warning("the expiry of a certificate cannot be read", reason=str(error))
        return ()


def utc_text(time_s: float) -> str:
    """Return a time as messages show it."""
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(time_s))
