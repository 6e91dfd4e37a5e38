"""The entries of revocation lists. An entry names an issuer and a serial number.

``openssl ca`` counts from the same number for each authority, so a short serial number is unique
only for its issuer. A long serial number is random, and counts in the list of any issuer: etcd
compares only the numbers, so its users can sign one list for several authorities.
"""

from __future__ import annotations

import contextlib
import functools
import warnings
from collections.abc import Iterator
from typing import Final, NamedTuple

import attrs
from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm

from kvstore.server.tls.crl_file import read_lists

RANDOM_SERIAL_MIN: Final = 2**56
ANY_ISSUER: Final = ""


class Entry(NamedTuple):
    """Identifies a certificate."""

    issuer: str
    serial_number: int

    @classmethod
    def of(cls, issuer: x509.Name, serial_number: int) -> Entry:
        """Return the entry for a certificate of an issuer."""
        if abs(serial_number) >= RANDOM_SERIAL_MIN:
            return cls(ANY_ISSUER, serial_number)
        return cls(_comparable(issuer), serial_number)


@functools.lru_cache(maxsize=64)
def _comparable(name: x509.Name) -> str:
    """Return a name without the differences of case and spaces that RFC 5280 ignores."""
    return "".join(name.rfc4514_string().casefold().split())


@attrs.frozen(slots=True, eq=False)
class Revocations:
    """The contents of a file of revocation lists.

    Attributes:
        issuers: the authorities that have a list or an entry in the file.
    """

    entries: frozenset[Entry] = frozenset()
    serial_numbers: frozenset[int] = frozenset()
    issuers: frozenset[str] = frozenset()

    def revokes(self, certificate: x509.Certificate, *, is_own: bool) -> bool:
        """Return whether a certificate of a chain is listed. ``is_own``: it begins the chain."""
        entry = Entry.of(certificate.issuer, certificate.serial_number)
        if entry not in self.entries:
            return False
        # A root can share its chosen number with a certificate that it has issued.
        return is_own or entry.issuer == ANY_ISSUER or not _is_root(certificate)

    def may_mean(self, certificate: x509.Certificate) -> bool:
        """Return whether another authority lists the serial number, and the issuer has no list."""
        is_listed = certificate.serial_number in self.serial_numbers
        return is_listed and _comparable(certificate.issuer) not in self.issuers


def _is_root(certificate: x509.Certificate) -> bool:
    """The names do not tell: an intermediate authority may have the name of its root."""
    try:
        certificate.verify_directly_issued_by(certificate)
    except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
        return False
    return True


@functools.lru_cache(maxsize=2)
def read_revocations(data: bytes) -> Revocations:
    """Read the content of a CRL file.

    Raises:
        ValueError, x509.InvalidVersion: the data are no such lists.
    """
    with warnings.catch_warnings(action="ignore"):  # about harmless mistakes in names
        lists = read_lists(data)
        entries = frozenset(entry for each in lists for entry in _entries_of(each))
        signers = frozenset(_comparable(each.issuer) for each in lists)
    return Revocations(
        entries=entries,
        serial_numbers=frozenset(entry.serial_number for entry in entries),
        issuers=signers | {entry.issuer for entry in entries},
    )


def _entries_of(revocations: x509.CertificateRevocationList) -> Iterator[Entry]:
    """In an indirect list, an entry may name the issuer for itself and the following entries."""
    issuer = revocations.issuer
    for revoked in revocations:
        issuer = _named_issuer(revoked) or issuer
        yield Entry.of(issuer, revoked.serial_number)


def _named_issuer(revoked: x509.RevokedCertificate) -> x509.Name | None:
    with contextlib.suppress(ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType):
        for extension in revoked.extensions:
            if isinstance(extension.value, x509.CertificateIssuer):
                return next(iter(extension.value.get_values_for_type(x509.DirectoryName)), None)
    return None
