"""Allowed names and revocation lists: conditions for certificates of a trusted authority."""

from __future__ import annotations

import contextlib
import functools
import warnings
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import attrs
from cryptography import x509

from consensus.errors import ConfigError
from consensus.runtime.logs import get_logger
from consensus.runtime.security.validity import certificates_in, parse_certificate
from consensus.runtime.user_files import read_key_file
from kvstore.server.tls.names import alternative_names, is_valid_for
from kvstore.server.tls.revocations import Revocations, read_revocations

log = get_logger(__name__)

_MALFORMED: Final = ValueError, x509.DuplicateExtension


@attrs.frozen(slots=True)
class Restrictions:
    """The ``ChainCheck`` of a port ("client" or "peer"). Empty conditions allow all."""

    port: str
    common_names: tuple[str, ...]
    hosts: tuple[str, ...]
    crl: Path | None
    trusted_ca: Path | None = None

    def __attrs_post_init__(self) -> None:
        self._revoked()

    def __call__(self, chain: Sequence[bytes]) -> str:
        """Return why the certificates are refused, also if they cannot be checked, or ""."""
        if not chain:
            return "there is none"
        return self._refusal(chain, checks_names=True)

    def connection_error(self, own: Sequence[bytes]) -> str:
        """Return that the revocation list is unreadable or has one of the certificates, or ""."""
        try:
            self._revoked()
        except ConfigError as error:
            return str(error)
        return self._refusal(own, checks_names=False) if self.crl else ""

    def _refusal(self, chain: Sequence[bytes], *, checks_names: bool) -> str:
        try:
            # cryptography prints warnings for harmless mistakes, such as the country "USA".
            with warnings.catch_warnings(action="ignore"):
                certificates = [parse_certificate(der) for der in chain]
                wrong_name = self._check_names(certificates[0]) if checks_names else ""
                return wrong_name or self._check_revocation(certificates)
        except (ConfigError, OSError, *_MALFORMED) as error:
            return f"it cannot be checked: {error}"

    def _check_names(self, certificate: x509.Certificate) -> str:
        found = certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        name = found[-1].value if found else ""
        if self.common_names and name not in self.common_names:
            return (
                f"its common name {name!r} is not in "
                f"--{self.port}-cert-allowed-cn={','.join(self.common_names)}"
            )
        if self.hosts and not any(is_valid_for(certificate, host) for host in self.hosts):
            return (
                f"it is for {', '.join(alternative_names(certificate)) or 'no host'}, not for "
                f"--{self.port}-cert-allowed-hostname={','.join(self.hosts)}"
            )
        return ""

    def _check_revocation(self, certificates: Sequence[x509.Certificate]) -> str:
        revoked = self._revoked()
        trusted = read_key_file(self.trusted_ca) if revoked.entries and self.trusted_ca else b""
        chain = _with_issuers(certificates, _authorities_in(trusted), revoked)
        for certificate in chain:
            if revoked.revokes(certificate, is_own=certificate == chain[0]):
                return (
                    f"{certificate.subject.rfc4514_string()} with serial number "
                    f"{certificate.serial_number:x} is revoked in --{self.port}-crl-file {self.crl}"
                )
        if chain and revoked.may_mean(chain[0]):
            _warn_once(chain[0], f"--{self.port}-crl-file")
        return ""

    def _revoked(self) -> Revocations:
        """Return the lists that the file contains now.

        An unreadable file rejects every certificate. The lists that this process read last are no
        substitute: another worker may have enforced newer revocations since.
        """
        if self.crl is None:
            return Revocations()
        flag = f"--{self.port}-crl-file"
        try:
            return read_revocations(read_key_file(self.crl))
        except OSError as error:
            raise ConfigError(f"{flag}: cannot read {self.crl}: {error.strerror}") from None
        except ValueError, x509.InvalidVersion:
            raise ConfigError(
                f"{flag}: {self.crl} is no revocation list, or a part of it is damaged. Give one "
                "list in DER format, or several complete lists in PEM format"
            ) from None


@functools.lru_cache(maxsize=1024)
def _warn_once(certificate: x509.Certificate, flag: str) -> None:
    log.warning(
        "a certificate is accepted although another authority's revocation list has its serial "
        "number: add a list that its issuer has signed to the file, in PEM format",
        flag=flag,
        subject=certificate.subject.rfc4514_string(),
        issuer=certificate.issuer.rfc4514_string(),
        serial_number=f"{certificate.serial_number:x}",
    )


def _with_issuers(
    chain: Sequence[x509.Certificate],
    authorities: Sequence[x509.Certificate],
    revoked: Revocations,
) -> list[x509.Certificate]:
    """Continue a chain in the CA file, because OpenSSL ends it at the first trusted certificate."""
    found = list(chain)
    for certificate in found:  # grows with the issuers
        issuers = [each for each in authorities if each.subject == certificate.issuer]
        if issuers and all(each.subject != certificate.issuer for each in found):
            found.append(min(issuers, key=lambda each: revoked.revokes(each, is_own=False)))
    return found


@functools.lru_cache(maxsize=2)
def _authorities_in(pem: bytes) -> list[x509.Certificate]:
    """Return the certificates of a CA file, apart from those that only OpenSSL can read."""
    found = []
    for der in certificates_in(pem):
        with contextlib.suppress(*_MALFORMED):
            certificate = parse_certificate(der)
            if certificate.subject:
                found.append(certificate)
    return found
