"""Finds the cause of a refused chain of certificates, where OpenSSL has one error for several.

Each function gets the chain (DER) that OpenSSL has built, and returns "" if it finds no cause.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from consensus.runtime.security.der import Fields, elements, fields_of

_SUBJECT_KEY_IDENTIFIER: Final = bytes.fromhex("551d0e")
_KEY_USAGE: Final = bytes.fromhex("551d0f")
_AUTHORITY_KEY_IDENTIFIER: Final = bytes.fromhex("551d23")
_EXTENDED_KEY_USAGE: Final = bytes.fromhex("551d25")
_NETSCAPE_TYPE: Final = bytes.fromhex("6086480186f8420101")

_KEY_IDENTIFIER_TAG: Final = 0x80
_SERIAL_NUMBER_TAG: Final = 0x82

_DIGITAL_SIGNATURE: Final = 0x80
_KEY_ENCIPHERMENT: Final = 0x20
_KEY_AGREEMENT: Final = 0x08


class CertificatePurpose(NamedTuple):
    """What OpenSSL demands of each extension that a certificate has.

    Attributes:
        identifier: that of the extended key usage.
        key_usages: the bits of the key usage, one of which must be set.
    """

    name: str
    identifier: bytes
    key_usages: int
    netscape_type: int


CLIENT: Final = CertificatePurpose(
    name="client",
    identifier=bytes.fromhex("2b06010505070302"),
    key_usages=_DIGITAL_SIGNATURE | _KEY_AGREEMENT,
    netscape_type=0x80,
)
SERVER: Final = CertificatePurpose(
    name="server",
    identifier=bytes.fromhex("2b06010505070301"),
    key_usages=_DIGITAL_SIGNATURE | _KEY_ENCIPHERMENT | _KEY_AGREEMENT,
    netscape_type=0x40,
)


def missing_usages(chain: Sequence[bytes], purpose: CertificatePurpose) -> str:
    """Return the usages that the chain lacks for a purpose."""
    with contextlib.suppress(ValueError):
        own, *issuers = map(fields_of, chain)
        return "; ".join(_missing_usages(own, issuers, purpose))
    return ""


def _missing_usages(
    own: Fields, issuers: Sequence[Fields], purpose: CertificatePurpose
) -> Iterator[str]:
    if _lacks_extended_usage(own, purpose):
        yield f"its extended key usage must include {purpose.name}Auth"
    if _lacks_bits(own, _KEY_USAGE, purpose.key_usages):
        yield "its key usage must include digitalSignature"
    if _lacks_bits(own, _NETSCAPE_TYPE, purpose.netscape_type):
        yield f"its nsCertType must include {purpose.name}"
    if any(_lacks_extended_usage(issuer, purpose) for issuer in issuers):
        yield f"the extended key usage of its CA must include {purpose.name}Auth"


def _lacks_extended_usage(certificate: Fields, purpose: CertificatePurpose) -> bool:
    usages = certificate.extension(_EXTENDED_KEY_USAGE)
    if usages is None:
        return False
    return all(usage.content != purpose.identifier for usage in elements(usages))


def _lacks_bits(certificate: Fields, extension: bytes, bits: int) -> bool:
    """Whether the certificate has the extension, a bit string, with none of these first bits."""
    string = certificate.extension(extension)
    if string is None:
        return False
    _unused_bits, first_byte, *_ = string
    return not first_byte & bits


def former_serial_number(chain: Sequence[bytes], authorities: Sequence[bytes]) -> str:
    """Return the remedy if a trusted authority has signed a certificate under another number.

    A certificate may name the serial number of its issuer, which a renewal usually changes.
    """
    with contextlib.suppress(ValueError):
        for certificate in map(fields_of, chain):
            identifier = elements(certificate.extension(_AUTHORITY_KEY_IDENTIFIER) or b"")
            named = {part.tag: part.content for part in identifier}
            serial_number = named.get(_SERIAL_NUMBER_TAG)
            if serial_number is None:
                continue
            issuers = _issuers(certificate, named.get(_KEY_IDENTIFIER_TAG), authorities)
            present = {issuer.serial_number for issuer in issuers}
            if present and serial_number not in present:
                return (
                    "it names its CA's old serial number: renew the CA with serial number "
                    f"0x{int.from_bytes(serial_number):x}, or issue it again"
                )
    return ""


def _issuers(certificate: Fields, key: bytes | None, trusted: Sequence[bytes]) -> list[Fields]:
    """Return the trusted authorities that have the issuer's name, and no other key than ``key``."""
    named = [each for each in map(fields_of, trusted) if each.subject == certificate.issuer]
    if key is None:
        return named
    return [each for each in named if each.extension(_SUBJECT_KEY_IDENTIFIER) in (key, None)]
