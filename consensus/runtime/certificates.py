"""TLS contexts of a member, which use new certificates without a restart.

The files are checked every few seconds, and loaded again if they have changed. New connections use
the new certificate, open ones continue. Trusted certificates are loaded only at start.
"""

from __future__ import annotations

import asyncio
import os
import ssl
from collections.abc import Sequence
from typing import Final

import attrs

from consensus.errors import ConfigError
from consensus.runtime.logs import get_logger
from consensus.runtime.tls import TlsFiles, client_context, load_pair, server_context
from consensus.runtime.trust import StandardContext

log = get_logger(__name__)

CHECK_INTERVAL_S: Final = 5.0

FileState = tuple[tuple[int, int, int], ...]  # inode, size and modification time (ns) of each file


@attrs.define(slots=True)
class _CertificateFiles:
    """A certificate's files and contexts, and the files' states when they were loaded or failed."""

    files: TlsFiles
    contexts: tuple[ssl.SSLContext, ...]
    loaded: FileState | None
    failed: FileState | None = None


class Certificates:
    """The TLS contexts of a member's ports; None for ports without TLS.

    ``client_protocols`` are those of the client port (ALPN), in order of preference.
    ``peers_out`` are the files for connections to peers, if they differ from ``peers``.
    """

    def __init__(
        self,
        *,
        peers: TlsFiles,
        clients: TlsFiles = TlsFiles(),  # noqa: B008 - it is frozen
        client_protocols: Sequence[str] = (),
        peers_out: TlsFiles | None = None,
    ) -> None:
        self.clients: ssl.SSLContext | None = None
        self.peers_in: ssl.SSLContext | None = None
        self.peers_out: ssl.SSLContext | None = None
        self._certificates: list[_CertificateFiles] = []
        if not clients.empty:
            state = _state_of(clients)
            self.clients = server_context(clients, client_protocols)
            self._certificates.append(_CertificateFiles(clients, (self.clients,), state))
        if not peers.empty:
            state = _state_of(peers)
            self.peers_in = server_context(peers)
            contexts = [self.peers_in]
            if peers_out is None:
                self.peers_out = client_context(peers)
                contexts.append(self.peers_out)
            self._certificates.append(_CertificateFiles(peers, tuple(contexts), state))
        if peers_out is not None:
            state = _state_of(peers_out)
            self.peers_out = client_context(peers_out)
            self._certificates.append(_CertificateFiles(peers_out, (self.peers_out,), state))

    async def run(self) -> None:
        """Load changed certificates until cancelled."""
        while self._certificates:
            await asyncio.sleep(CHECK_INTERVAL_S)
            self.reload()

    def reload(self) -> None:
        """Load certificates whose files have changed.

        A failure is logged once for each change, but loading is tried again each time: the reason
        may be a permission, which can change without the files.
        """
        for certificate in self._certificates:
            state = _state_of(certificate.files)
            if state is None or state == certificate.loaded:
                continue
            try:
                # The certificate may have been replaced before its key: try a new context first.
                load_pair(StandardContext(ssl.PROTOCOL_TLS_SERVER), certificate.files)
                for context in certificate.contexts:
                    load_pair(context, certificate.files)
            except ConfigError as error:
                if state != certificate.failed:
                    certificate.failed = state
                    log.warning("a new certificate cannot be used", reason=str(error))
            else:
                certificate.loaded = state
                log.info("loaded a new certificate", certificate=str(certificate.files.cert))


def _state_of(files: TlsFiles) -> FileState | None:
    """Return the state of the files; None if one is missing."""
    try:
        found = [os.stat(path) for path in (files.cert, files.key) if path is not None]
    except OSError:
        return None
    return tuple((each.st_ino, each.st_size, each.st_mtime_ns) for each in found)
