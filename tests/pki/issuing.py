"""Certificates with chosen issuers, lives and extensions."""

from __future__ import annotations

import ipaddress
import ssl
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from consensus.runtime.security.tls import TlsFiles
from tests.certificates import DAY

PEM = serialization.Encoding.PEM
LOOPBACK = x509.IPAddress(ipaddress.ip_address("127.0.0.1"))
UNKNOWN = x509.ObjectIdentifier("1.3.6.1.4.1.32473.1")
"""An extension that no program knows. It is critical."""


class Issued(NamedTuple):
    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey


def authority(name, by=None, *extensions, path_length=None, **options) -> Issued:
    """Return a root, or an authority that ``by`` has signed."""
    return issue(name, by, x509.BasicConstraints(True, path_length), *extensions, **options)


def leaf(by, *extensions, names=(LOOPBACK,), **options) -> Issued:
    """Return a certificate for both ends of a connection."""
    return issue("leaf", by, x509.SubjectAlternativeName(names), *extensions, **options)


def issue(
    name, by, *extensions, begin=None, end=None, key=None, serial=0, identifiers=True
) -> Issued:
    """Return a certificate, which signs itself if ``by`` is None."""
    now = datetime.now(UTC)
    key = key or ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    issuer, signer = (by.certificate.subject, by.key) if by else (subject, key)
    life = (begin or now - 365 * DAY, end or now + 365 * DAY)
    serial = serial or x509.random_serial_number()
    builder = x509.CertificateBuilder(issuer, subject, key.public_key(), serial, *life)
    if identifiers:
        extensions += (
            x509.SubjectKeyIdentifier.from_public_key(key.public_key()),
            x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()),
        )
    for extension in extensions:
        is_critical = isinstance(extension, x509.BasicConstraints) or extension.oid == UNKNOWN
        builder = builder.add_extension(extension, is_critical)
    return Issued(builder.sign(signer, hashes.SHA256()), key)


def key_usage(*allowed: str) -> x509.KeyUsage:
    names = (
        *("digital_signature", "content_commitment", "key_encipherment", "data_encipherment"),
        *("key_agreement", "key_cert_sign", "crl_sign", "encipher_only", "decipher_only"),
    )
    return x509.KeyUsage(**{name: name in allowed for name in names})


def issuer_with_serial(issuer: Issued) -> x509.AuthorityKeyIdentifier:
    """Return what OpenSSL writes for ``authorityKeyIdentifier=keyid,issuer:always``."""
    certificate = issuer.certificate
    key = x509.SubjectKeyIdentifier.from_public_key(certificate.public_key()).digest
    names = [x509.DirectoryName(certificate.issuer)]
    return x509.AuthorityKeyIdentifier(key, names, certificate.serial_number)


def with_explicit_default(issued: Issued, by: Issued) -> str:
    """Return a certificate (PEM) that spells out "not critical", which only OpenSSL accepts."""
    certificate, signature = issued.certificate, b""
    signed = certificate.tbs_certificate_bytes
    constraints = bytes.fromhex("0603551d13 0101")
    changed = signed.replace(constraints + b"\xff", constraints + b"\x00")
    assert changed != signed
    while len(signature) != len(certificate.signature):  # so that all lengths stay valid
        signature = by.key.sign(changed, ec.ECDSA(hashes.SHA256()))
    der = certificate.public_bytes(serialization.Encoding.DER)
    return ssl.DER_cert_to_PEM_cert(
        der.replace(signed, changed).replace(certificate.signature, signature)
    )


def pem_of(*issued: Issued) -> bytes:
    return b"".join(each.certificate.public_bytes(PEM) for each in issued)


def write_files(directory: Path, shown, trusted) -> TlsFiles:
    """Write a certificate with its chain, its key, and a CA file unless ``trusted`` is empty."""
    directory.mkdir(parents=True, exist_ok=True)
    cert, key, ca = (directory / name for name in ("cert.pem", "key.pem", "ca.pem"))
    cert.write_bytes(pem_of(*shown))
    plain = serialization.NoEncryption()
    key.write_bytes(shown[0].key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, plain))
    ca.write_bytes(pem_of(*trusted))
    return TlsFiles(cert=cert, key=key, trusted_ca=ca if trusted else None)


def revocation_list(by: Issued, revoked) -> bytes:
    """Return a list in DER format, which etcd needs."""
    now = datetime.now(UTC)
    builder = x509.CertificateRevocationListBuilder(by.certificate.subject, now - DAY, now + DAY)
    for each in revoked:
        entry = x509.RevokedCertificateBuilder(each.certificate.serial_number, now).build()
        builder = builder.add_revoked_certificate(entry)
    return builder.sign(by.key, hashes.SHA256()).public_bytes(serialization.Encoding.DER)
