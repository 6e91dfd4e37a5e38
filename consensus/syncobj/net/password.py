"""Mutual TLS from the password of a ``SyncObjConf``."""

from __future__ import annotations

from typing import Final

from consensus.runtime.security.secret import SecretContexts, derive_contexts

HAS_CRYPTO: Final = True
"""In PySyncObj, whether passwords are available. Here they always are."""


def password_contexts(password: bytes) -> SecretContexts:
    """Return the server's context, the client's context and the server name."""
    return derive_contexts(password, b"consensus.syncobj password 1", "syncobj")
