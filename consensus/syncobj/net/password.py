"""Mutual TLS from a shared password.

scrypt derives an Ed25519 key from the password. Each side presents a self-signed certificate for
that key and trusts no other. The certificate would allow guessing passwords offline, so a server
sends it only to clients that ask for a server name which is also derived from the password.
"""

from __future__ import annotations

import datetime
import functools
import hashlib
import hmac
import importlib.util
import secrets
import ssl
import tempfile
from typing import Any, Final

HAS_CRYPTO: Final = importlib.util.find_spec("cryptography") is not None
"""Whether the package that passwords need is installed."""

_SALT: Final = b"consensus.syncobj password 1"
_KEY_BYTES: Final = 32
_NAME_BYTES: Final = 16


@functools.lru_cache(maxsize=8)
def password_contexts(password: bytes) -> tuple[ssl.SSLContext, ssl.SSLContext, str]:
    """Return the server's context, the client's context and the server name."""
    if not HAS_CRYPTO:
        raise ImportError("password needs the package cryptography: pip install cryptography")
    derived = hashlib.scrypt(
        password, salt=_SALT, n=2**14, r=8, p=1, dklen=_KEY_BYTES + _NAME_BYTES
    )
    server_name = f"{derived[_KEY_BYTES:].hex()}.invalid"
    passphrase = secrets.token_hex().encode()
    certificate, key = _certificate_and_key(derived[:_KEY_BYTES], passphrase)
    server, client = (
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER),
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT),
    )
    with tempfile.NamedTemporaryFile(buffering=0) as file:  # ssl reads keys from files only
        file.write(certificate + key)
        for context in (server, client):
            context.minimum_version = ssl.TLSVersion.TLSv1_3
            context.check_hostname = False
            context.verify_mode = ssl.CERT_REQUIRED
            context.load_verify_locations(cadata=certificate.decode())
            context.load_cert_chain(file.name, password=passphrase)

    def check_name(connection: Any, name: str | None, context: Any) -> int | None:
        matches = hmac.compare_digest((name or "").encode(), server_name.encode())
        return None if matches else ssl.ALERT_DESCRIPTION_ACCESS_DENIED

    server.sni_callback = check_name
    server.num_tickets = 0
    return server, client, server_name


def _certificate_and_key(seed: bytes, passphrase: bytes) -> tuple[bytes, bytes]:
    """Return a certificate that depends only on ``seed``, and its encrypted key, as PEM."""
    from cryptography import x509
    from cryptography.hazmat.primitives import serialization
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    key = Ed25519PrivateKey.from_private_bytes(seed)
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "syncobj")])
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(datetime.datetime(1970, 1, 1))
        .not_valid_after(datetime.datetime(9999, 12, 31))
        .sign(key, None)
    )
    pem = serialization.Encoding.PEM
    encryption = serialization.BestAvailableEncryption(passphrase)
    return certificate.public_bytes(pem), key.private_bytes(
        pem, serialization.PrivateFormat.PKCS8, encryption
    )
