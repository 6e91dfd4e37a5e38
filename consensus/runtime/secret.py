"""Mutual TLS from a shared secret.

scrypt derives an Ed25519 key from the secret. Each side presents a self-signed certificate for
that key and trusts no other. The certificate would allow guessing secrets offline, so a server
sends it only to clients that ask for a server name which is also derived from the secret. Whoever
records a handshake sees that name and can test guesses against it: a secret must be random.
"""

from __future__ import annotations

import codecs
import contextlib
import datetime
import functools
import hashlib
import hmac
import importlib.util
import os
import secrets
import ssl
import tempfile
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from consensus.errors import ConfigError
from consensus.runtime.verification import VerifyingContext

HAS_CRYPTO: Final = importlib.util.find_spec("cryptography") is not None
"""Whether the package that secrets need is installed."""

SECRET_LENGTH_MIN: Final = 16

_SALT: Final = b"raftyard secret 1"
_KEY_BYTES: Final = 32
_NAME_BYTES: Final = 16


class SecretContexts(NamedTuple):
    """TLS contexts for both sides. With asyncio, ``client`` asks for ``server_name`` by itself."""

    server: ssl.SSLContext
    client: ssl.SSLContext
    server_name: str


def secret_bytes(secret: str | bytes) -> bytes:
    """Return a secret without surrounding white space; raise ``ConfigError`` if it is short."""
    data = secret.encode() if isinstance(secret, str) else secret
    if not isinstance(data, bytes) or len(data.strip()) < SECRET_LENGTH_MIN:
        raise ConfigError(
            f"the secret must be a text of at least {SECRET_LENGTH_MIN} characters. Create one "
            "with: python -c 'import secrets; print(secrets.token_hex())'"
        )
    return data.strip()


def secret_contexts(secret: str | bytes) -> SecretContexts:
    """Return the contexts for the members and clients of a group.

    Raises:
        ConfigError: the secret is too short, or the package cryptography is missing.
    """
    if not HAS_CRYPTO:
        raise ConfigError("a secret needs the package cryptography: pip install cryptography")
    # An editor may have put a byte order mark into some copies of a secret file. Members of 0.2.0
    # take the mark as a part of the secret, so clients keep it, and servers accept both forms.
    data, mark = secret_bytes(secret), codecs.BOM_UTF8
    other = data.removeprefix(mark).strip() if data.startswith(mark) else mark + data
    return derive_contexts(data, _SALT, "raftyard", other)


@functools.lru_cache(maxsize=8)
def derive_contexts(
    secret: bytes, salt: bytes, common_name: str, other: bytes | None = None
) -> SecretContexts:
    """Return contexts that accept only those derived from the same arguments.

    The server also accepts clients with the secret ``other``.
    """
    derived = hashlib.scrypt(secret, salt=salt, n=2**14, r=8, p=1, dklen=_KEY_BYTES + _NAME_BYTES)
    server_name = f"{derived[_KEY_BYTES:].hex()}.invalid"
    passphrase = secrets.token_hex().encode()
    certificate, key = _certificate_and_key(derived[:_KEY_BYTES], common_name, passphrase)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    client = VerifyingContext(ssl.PROTOCOL_TLS_CLIENT)
    client.server_name, client.authorities = server_name, "the shared secret"
    with _as_file(certificate + key) as path:  # ssl reads keys from files only
        for context in (server, client):
            context.minimum_version = ssl.TLSVersion.TLSv1_3
            context.check_hostname = False
            context.verify_mode = ssl.CERT_REQUIRED
            context.load_verify_locations(cadata=certificate.decode())
            context.load_cert_chain(path, password=passphrase)

    @functools.cache
    def other_contexts() -> SecretContexts:
        return derive_contexts(other, salt, common_name)

    def check_name(connection: Any, name: str | None, context: Any) -> int | None:
        asked = (name or "").encode()
        if hmac.compare_digest(asked, server_name.encode()):
            return None
        if other and hmac.compare_digest(asked, other_contexts().server_name.encode()):
            connection.context = other_contexts().server
            return None
        return ssl.ALERT_DESCRIPTION_ACCESS_DENIED

    server.sni_callback = check_name
    server.num_tickets = 0
    return SecretContexts(server, client, server_name)


@contextlib.contextmanager
def _as_file(data: bytes) -> Iterator[str]:
    """Yield the path of a file with ``data``. With ``memfd_create`` it needs no directory."""
    with contextlib.ExitStack() as opened:
        path = ""
        with contextlib.suppress(AttributeError, OSError):
            memory = opened.enter_context(open(os.memfd_create("raftyard"), "wb", buffering=0))
            memory.write(data)
            path = f"/proc/self/fd/{memory.fileno()}"
        if not os.access(path, os.R_OK):
            try:
                file = opened.enter_context(tempfile.NamedTemporaryFile(buffering=0))
                file.write(data)
            except OSError as error:
                raise ConfigError(
                    f"a secret needs a temporary file: set TMPDIR to a writable directory ({error})"
                ) from None
            path = file.name
        yield path


def _certificate_and_key(seed: bytes, common_name: str, passphrase: bytes) -> tuple[bytes, bytes]:
    """Return a certificate without random parts, and its encrypted key, as PEM."""
    from cryptography import x509
    from cryptography.hazmat.primitives import serialization
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    key = Ed25519PrivateKey.from_private_bytes(seed)
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, common_name)])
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
