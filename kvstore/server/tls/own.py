"""A member's own certificates: creates self-signed ones, and finds mistakes in given ones."""

from __future__ import annotations

import ipaddress
import os
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID

from consensus.errors import ConfigError
from consensus.storage.durable import replace_text
from kvstore.server.tls.names import alternative_names, is_valid_for

YEARS_MAX: Final = 1000
CLOCK_SKEW: Final = timedelta(hours=1)


def certificate_problem(
    path: Path, hosts: Sequence[str], reason: str = "this member advertises"
) -> str:
    """Return why clients that connect to these hosts would refuse a certificate, or "".

    ``reason`` precedes the missing hosts in the text.
    """
    try:
        certificate = x509.load_pem_x509_certificate(path.read_bytes())
        names = alternative_names(certificate)
    except (OSError, ValueError, x509.InvalidVersion, x509.DuplicateExtension) as error:
        return f"{path} cannot be checked: {error}"
    start, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    if not start <= datetime.now(UTC) <= end:
        return f"{path} is valid only from {start:%Y-%m-%d %H:%M} to {end:%Y-%m-%d %H:%M} UTC"
    if missing := [host for host in hosts if not is_valid_for(certificate, host)]:
        return (
            f"{path} is valid for {', '.join(names) or 'no host'}, but {reason} "
            f"{', '.join(missing)}"
        )
    return ""


def ensure_self_signed(cert: Path, key: Path, hosts: Sequence[str], years: int) -> None:
    """Create a certificate and its key, unless there is a valid one for these hosts."""
    if key.exists() and not certificate_problem(cert, hosts):
        return
    private = ec.generate_private_key(ec.SECP256R1())
    pem = serialization.Encoding.PEM
    secret = private.private_bytes(
        pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    try:
        cert.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        cert.unlink(missing_ok=True)  # after a crash, no certificate is left with another key
        with open(os.open(key, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
            file.write(secret)
            file.flush()
            os.fsync(file.fileno())
        replace_text(cert, _sign(private, hosts, years).public_bytes(pem).decode())
    except OSError as error:
        raise ConfigError(f"cannot create the certificate {cert}: {error.strerror}") from None


def _sign(key: ec.EllipticCurvePrivateKey, hosts: Sequence[str], years: int) -> x509.Certificate:
    name = x509.Name([x509.NameAttribute(x509.NameOID.ORGANIZATION_NAME, "kvstore")])
    usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    now = datetime.now(UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - CLOCK_SKEW)
        .not_valid_after(now + timedelta(days=365 * min(years, YEARS_MAX)))
        .add_extension(x509.SubjectAlternativeName(map(_general_name, hosts)), critical=False)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        .sign(key, hashes.SHA256())
    )


def _general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host.rstrip(".").encode("idna").decode())
