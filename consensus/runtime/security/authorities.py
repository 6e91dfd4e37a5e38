"""Loads a CA file into a context. Clients with a secret do not import this module."""

from __future__ import annotations

import ssl
import time
from pathlib import Path

from consensus.runtime.security.trust import StandardContext
from consensus.runtime.security.validity import certificates_in, validity_of
from consensus.runtime.security.verification import VerifyingContext
from consensus.runtime.user_files import read_key_file


def load_authorities(context: ssl.SSLContext, path: Path, *, only_valid: bool = True) -> None:
    """Trust each certificate of a file. Raises ``OSError``.

    Args:
        only_valid: omit those that are not valid now. OpenSSL prefers a trusted certificate to one
            that the other side sends, even if it has expired, and then tries no other chain.
    """
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    valid = _valid_part(path) if only_valid else b""
    if not valid:
        context.load_verify_locations(path)
        return
    context.load_verify_locations(cadata=valid)
    if isinstance(context, VerifyingContext):
        context.authorities += ", without its certificates that are not valid now"


def _valid_part(path: Path) -> bytes:
    """Return the valid certificates (DER) of a file; nothing if it is to be loaded as a whole."""
    pem, now_s = read_key_file(path), time.time()
    found = certificates_in(pem)
    valid = [der for der in found if validity_of(der).includes(now_s)]
    if len(valid) == len(found) or b"TRUSTED CERTIFICATE" in pem:  # that form can limit the trust
        return b""
    whole = StandardContext(ssl.PROTOCOL_TLS_CLIENT)
    whole.load_verify_locations(path)
    has_read_the_same = whole.cert_store_stats()["x509"] == len(set(found))
    return b"".join(valid) if has_read_the_same else b""
