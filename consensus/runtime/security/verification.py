"""Verification of the other side's certificate, beyond what OpenSSL does and reports.

The checks are part of the handshake of ``ssl.SSLObject``, which asyncio and uvloop use. So no data
is exchanged with a side that is refused. Blocking sockets (``wrap_socket``) are not checked.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable, Sequence
from typing import Any, Final, cast

from consensus.runtime.security.trust import StandardContext

ChainCheck = Callable[[Sequence[bytes]], str]
"""Gets verified certificates (DER), that of the other side first. Returns a refusal, or ""."""

UNTRUSTED: Final = frozenset({2, 7, 18, 19, 20, 21})
"""OpenSSL's verification codes for a certificate that no trusted authority has signed."""
WRONG_PURPOSE: Final = 26
WRONG_NAME: Final = frozenset({62, 64})


class _VerifyingSession(ssl.SSLObject):
    def do_handshake(self) -> None:
        try:
            super().do_handshake()
            if refusal := self._refusal():
                refused = ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, refusal)
                refused.verify_code, refused.verify_message = 0, refusal
                raise refused
        except ssl.SSLCertVerificationError as error:
            context = cast(VerifyingContext, self.context)
            advice = self._advice(error.verify_code, context.authorities)
            error.verify_message = error.verify_message.rstrip(".") + advice
            if context.on_refusal is not None:
                context.on_refusal(f"its certificate is not accepted: {error.verify_message}")
            raise

    def _refusal(self) -> str:
        context = cast(VerifyingContext, self.context)  # the server name may have selected it
        if not context.recognizes(self):
            return "it belongs to neither the secret nor a credential"
        return context.check(self._chain()) if context.check is not None else ""

    def _chain(self) -> list[bytes]:
        session = cast(Any, self)._sslobj  # its methods are public from Python 3.13 on
        # A resumed session was verified earlier, and has only the chain that was sent.
        chain = session.get_verified_chain() or session.get_unverified_chain() or ()
        return [ssl.PEM_cert_to_DER_cert(each.public_bytes()) for each in chain]

    def _advice(self, code: int, authorities: str) -> str:
        if code in UNTRUSTED:
            return f" (checked against {authorities})"
        if code == WRONG_PURPOSE:
            usage = "clientAuth" if self.server_side else "serverAuth"
            return f" (its extended key usage must include {usage})"
        if code in WRONG_NAME:
            return " (add that to its subject alternative names, or use one of them in the URL)"
        return ""


class VerifyingContext(StandardContext):
    """A context with a further check of certificates, and errors that say what to correct.

    Attributes:
        identity: the only certificate (DER) that the other side may have; None for any trusted one.
        authorities: describes the trusted certificates in errors.
        server_name: replaces the host name that a client expects.
        on_refusal: gets the reason for each refused certificate, which asyncio's servers hide.
        on_connection: gets each connection that a port has accepted with this context.
    """

    sslobject_class = _VerifyingSession
    check: ChainCheck | None = None
    identity: bytes | None = None
    authorities = ""
    server_name = ""
    on_refusal: Callable[[str], None] | None = None
    on_connection: Callable[[asyncio.BaseTransport], None] | None = None

    def recognizes(self, session: ssl.SSLObject) -> bool:
        """Return whether the other side of a completed handshake has the required ``identity``."""
        return self.identity is None or session.getpeercert(binary_form=True) == self.identity

    def wrap_bio(
        self,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        server_side: bool = False,
        server_hostname: str | bytes | None = None,
        session: ssl.SSLSession | None = None,
    ) -> ssl.SSLObject:
        name = None if server_side else self.server_name or server_hostname
        return super().wrap_bio(incoming, outgoing, server_side, name, session)


def report_connection(transport: asyncio.BaseTransport) -> None:
    """Pass an accepted connection to ``on_connection`` of the context that its client selected."""
    session = None if transport.is_closing() else transport.get_extra_info("ssl_object")
    context = session.context if session is not None else None
    if isinstance(context, VerifyingContext) and context.on_connection is not None:
        context.on_connection(transport)
