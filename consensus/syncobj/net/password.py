"""Mutual TLS from the password of a ``SyncObjConf``."""

from __future__ import annotations

from consensus.runtime.security.secret import HAS_CRYPTO as HAS_CRYPTO
from consensus.runtime.security.secret import SecretContexts, derive_contexts


def password_contexts(password: bytes) -> SecretContexts:
    """Return the server's context, the client's context and the server name."""
    if not HAS_CRYPTO:
        raise ImportError("password needs the package cryptography: pip install cryptography")
    return derive_contexts(password, b"consensus.syncobj password 1", "syncobj")
