"""Mutual TLS from the password of a ``SyncObjConf``, or from the key of its user."""

from __future__ import annotations

import contextlib
import os
import secrets
import tempfile
from pathlib import Path
from typing import Final

from consensus.runtime.security.secret import SecretContexts, derive_contexts
from consensus.runtime.system.files import sync_file
from consensus.runtime.user_files import read_key_file
from consensus.syncobj.errors import InvalidSetting

KEY_FILE: Final = "~/.raftyard-syncobj.key"

HAS_CRYPTO: Final = True
"""In PySyncObj, whether passwords are available. Here they always are."""


def password_contexts(password: bytes) -> SecretContexts:
    """Return the server's context, the client's context and the server name."""
    return derive_contexts(password, b"consensus.syncobj password 1", "syncobj")


def user_key() -> bytes:
    """Return the password of this user's nodes that have none, and create it if it is missing.

    Every user of a host can connect to a loopback port, and an accepted peer can run code.
    """
    path = Path(os.path.expanduser(KEY_FILE))
    try:
        if not path.exists():
            _create_key(path)
        status, key = path.stat(), read_key_file(path)
    except OSError as error:
        raise InvalidSetting(
            f"a node without a password needs the key file {path}: {error.strerror}. Set the same "
            "password on all nodes, as in SyncObjConf(password=...)"
        ) from None
    if status.st_uid != os.geteuid() or status.st_mode & 0o077 or not key:
        raise InvalidSetting(
            f"the key file {path} is empty, or other users have access to it: delete it, and "
            "restart all nodes that have no password"
        )
    return key


def _create_key(path: Path) -> None:
    """Nodes may start at the same time. A link appears complete, and replaces no other key."""
    with tempfile.NamedTemporaryFile(dir=path.parent, prefix=path.name) as file:
        file.write(secrets.token_hex().encode())
        file.flush()
        sync_file(file.fileno())
        with contextlib.suppress(FileExistsError):
            os.link(file.name, path)
