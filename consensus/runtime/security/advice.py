"""Finds the cause of a refused chain of certificates, where OpenSSL has one error for several.

Each function gets the chain (DER) that OpenSSL has built, and returns "" if it finds no cause.
"""

from __future__ import annotations

import contextlib
import warnings
from collections.abc import Iterator, Sequence
from typing import Any, Final

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID, ExtensionOID

from consensus.runtime.security.validity import MALFORMED, parse_certificate

_USAGES: Final = {
    "client": ExtendedKeyUsageOID.CLIENT_AUTH,
    "server": ExtendedKeyUsageOID.SERVER_AUTH,
}
_NETSCAPE_TYPE: Final = x509.ObjectIdentifier("2.16.840.1.113730.1.1")
_NETSCAPE_BITS: Final = {"client": 0x80, "server": 0x40}
"""The bits in the fourth byte of that extension, which ``cryptography`` does not decode."""
_MALFORMED: Final = *MALFORMED, x509.DuplicateExtension, x509.UnsupportedGeneralNameType


def missing_usages(chain: Sequence[bytes], role: str) -> str:
    """Return the usages that the chain of a "client" or a "server" is missing."""
    with contextlib.suppress(*_MALFORMED), warnings.catch_warnings(action="ignore"):
        own, *issuers = map(parse_certificate, chain)
        return "; ".join(_missing_usages(own, issuers, role))
    return ""


def _missing_usages(
    own: x509.Certificate, issuers: Sequence[x509.Certificate], role: str
) -> Iterator[str]:
    if _lacks_extended_usage(own, role):
        yield f"its extended key usage must include {role}Auth"
    if usage := _extension(own, ExtensionOID.KEY_USAGE):
        may_encipher = role == "server" and usage.key_encipherment
        if not (usage.digital_signature or usage.key_agreement or may_encipher):
            yield "its key usage must include digitalSignature"
    netscape = _extension(own, _NETSCAPE_TYPE)
    if netscape and not int.from_bytes(netscape.value[3:4]) & _NETSCAPE_BITS[role]:
        yield f"its nsCertType must include {role}"
    if any(_lacks_extended_usage(issuer, role) for issuer in issuers):
        yield f"the extended key usage of its CA must include {role}Auth"


def _lacks_extended_usage(certificate: x509.Certificate, role: str) -> bool:
    usages = _extension(certificate, ExtensionOID.EXTENDED_KEY_USAGE)
    return usages is not None and _USAGES[role] not in usages


def former_serial_number(chain: Sequence[bytes], authorities: Sequence[bytes]) -> str:
    """Return the remedy if a trusted authority has signed a certificate under another number.

    A certificate may name the serial number of its issuer, which a renewal usually changes.
    """
    with contextlib.suppress(*_MALFORMED), warnings.catch_warnings(action="ignore"):
        for certificate in map(parse_certificate, chain):
            named = _extension(certificate, ExtensionOID.AUTHORITY_KEY_IDENTIFIER)
            if named is None or named.authority_cert_serial_number is None:
                continue
            issuers = _issuers(certificate, named.key_identifier, authorities)
            present = {issuer.serial_number for issuer in issuers}
            if present and named.authority_cert_serial_number not in present:
                return (
                    "it names its CA's old serial number: renew the CA with serial number "
                    f"0x{named.authority_cert_serial_number:x}, or issue it again"
                )
    return ""


def _issuers(
    certificate: x509.Certificate, key: bytes | None, trusted: Sequence[bytes]
) -> Iterator[x509.Certificate]:
    """Yield the trusted authorities that have the issuer's name, and no other key than ``key``."""
    for each in map(parse_certificate, trusted):
        if each.subject == certificate.issuer:
            identifier = _extension(each, ExtensionOID.SUBJECT_KEY_IDENTIFIER)
            if key is None or identifier is None or identifier.digest == key:
                yield each


def _extension(certificate: x509.Certificate, oid: x509.ObjectIdentifier) -> Any:
    return next((each.value for each in certificate.extensions if each.oid == oid), None)
